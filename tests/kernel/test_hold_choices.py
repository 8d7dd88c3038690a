"""Plans foresee the holds that runs then have, and all tasks obey what the inventory has declined."""

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.commands import open_session
from tests.kernel.test_project_holds import HELD, HeldSite, _leave_hosts_alone  # noqa: F401

from overweave.core.compose import ComposeSource, DeclinedHolds
from overweave.projects.daily.holds import foresee_restarts
from overweave.remote.steps import Stage, make_plan

pytestmark = pytest.mark.kernel
UNHELD = [("stop", {False}, 0), ("start", {False}, 0)]


def restart(site, service):
    """Restart a service, and return what was foreseen of that."""
    steps = tool.list_restart_steps(site.hosts, service)
    outlook = foresee_restarts(open_session(site.hosts), make_plan(Stage(service, tuple(steps))))["shop"]
    tool.run_steps(site.hosts, steps)
    return outlook


@pytest.mark.parametrize("declined", [DeclinedHolds(is_off=True), DeclinedHolds(("api",))])
def test_rollback_drain_and_restart_obey_what_up_has_recorded(project_hosts, tmp_path, declined):
    site = HeldSite(project_hosts, tmp_path, deploy={"update_config": {"order": "stop-first"}})
    site.write_release()
    outlook = ([], [("api", "", "the inventory says so")])
    source = ComposeSource(site.folder, holds=declined)
    tool.run_command(open_session(site.hosts), source, ["up", "--watch-for=0"])
    assert site.take_moments() == UNHELD
    for command in ("rollback", "drain b"):
        assert (site.type(command).planned.projects[0].holds, site.take_moments()) == (outlook, UNHELD)
    assert (restart(site, "api"), site.take_moments()) == (outlook, UNHELD)


def test_restart_foresees_who_waits(project_hosts, tmp_path):
    site = HeldSite(project_hosts, tmp_path)
    assert (restart(site, "api"), site.take_moments()) == ((["api"], []), HELD)
    assert restart(site, "proxy") == ([], [("proxy", "", "it listens on no TCP port")])


@pytest.mark.parametrize(("parallelism", "is_held"), [(0, True), (1, False), (2, True)])
def test_replicas_of_one_host_are_held_if_all_stop_at_once(project_hosts, tmp_path, parallelism, is_held):
    deploy = {"replicas": 2, "update_config": {"parallelism": parallelism}}
    site = HeldSite(project_hosts, tmp_path, deploy=deploy)
    site.write_release()
    (project,) = site.type("up --watch-for=0 --drain=0").planned.projects
    assert project.holds.covers("api") == is_held
    assert [held for _, held, _ in site.take_moments()] == [{is_held}] * 4
