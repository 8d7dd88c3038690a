"""Where a release gets its visits, and what a host does with their verdict."""

from dataclasses import replace

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop
from tests.unit.projects.test_breakage import SITE, make_visits

from overweave.agent.model.visits import Answer
from overweave.core.errors import OverweaveError
from overweave.projects.change.release_visits import RequireSites, add_release_visits
from overweave.projects.check.visits_around import VisitsAround
from overweave.projects.visits.breakage import StandbyJudge

pytestmark = pytest.mark.kernel

SERVER = {
    "image": "web",
    "healthcheck": {"test": "true"},
    "deploy": {"update_config": {"order": "start-first"}},
}


def write_release(shop, **versions):
    others = {name: SERVER | {"environment": {"VERSION": str(n)}} for name, n in versions.items()}
    write_project(shop.folder, others=others)


def plan_release(shop, listening):
    """Return the steps of an `up` beside a site that answers. No process listens on these hosts."""
    planned = tool.plan_words(shop.hosts, shop.folder, "--drain=0")
    (project,) = planned.projects
    listening = {name: {"80": []} for name in listening}
    states = {host: replace(state, listening=listening) for host, state in project.states.items()}
    visits = VisitsAround(None)
    visits.before = {"a": [SITE._replace(answer=Answer(200))]}
    session = tool.open_session(shop.hosts)
    return add_release_visits(session, visits, planned.plan, [replace(project, states=states)]).steps


def list_visited(steps):
    return [step.host for step in steps if getattr(step, "standby", None)]


def test_first_predecessor_takes_over_again_after_a_failed_visit(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop")
    write_release(shop, api=1, worker=1)
    shop.up("--place=api=a,b --place=worker=a,b")
    first = [shop.find(host, "api").id for host in (shop.a, shop.b)]

    write_release(shop, api=2, worker=2)
    assert list_visited(plan_release(shop, ["api", "worker"])) == []
    steps = plan_release(shop, ["api"])
    assert list_visited(steps) == ["a"]
    assert sum(isinstance(step, RequireSites) for step in steps) == 1

    judge = StandbyJudge(make_visits(lambda now: 500 if now else 200)[0], drain=2)
    with pytest.raises(OverweaveError, match="no longer serves visitors: http://a/ answers 500"):
        tool.run_steps(shop.hosts, [replace(s, standby=judge) if list_visited([s]) else s for s in steps])
    assert [c.id for host in shop.hosts for c in host.engine.containers if c.service == "api"] == first

    tool.run_steps(shop.hosts, plan_release(shop, ["api"]))
    assert not {c.id for host in shop.hosts for c in host.engine.containers}.intersection(first)


def test_only_a_service_that_is_scaled_away_takes_the_visits_from_a_release(project_hosts, tmp_path):
    def write_scaled(version, **scales):
        environment = {"environment": {"VERSION": str(version)}}
        write_project(shop.folder, others={n: SERVER | environment | {"scale": scales[n]} for n in scales})

    def is_visited():
        return any(isinstance(step, RequireSites) for step in plan_release(shop, ["api"]))

    shop = Shop(project_hosts, tmp_path / "shop")
    write_scaled(1, api=1, console=0)
    shop.up()
    write_scaled(2, api=1, console=0)
    assert is_visited()
    write_scaled(2, api=0, console=0)
    assert not is_visited()
