"""`start`, `restart` and `run` keep to the running release, and to the rules for data."""

import json
import re
from dataclasses import replace

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.test_project_data import Shop

from overweave.cli.report.containers import list_rows
from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError
from overweave.projects.daily import order
from overweave.projects.daily.checkout import warn_of_differences
from overweave.projects.daily.console import run_one_off
from overweave.projects.daily.control import plan_start, plan_stop
from overweave.projects.daily.down import plan_down
from overweave.projects.daily.one_offs import prepare_one_off
from overweave.projects.steps.services import ServiceStep
from overweave.projects.survey.facts import survey_fleet

pytestmark = pytest.mark.kernel


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def write_services(shop, **services):
    shop.folder.mkdir(exist_ok=True)
    (shop.folder / "compose.yaml").write_text(json.dumps({"services": services}))


def deploy_worker(shop, **job):
    """Run `up` for a worker on c that waits for a job there."""
    waiting = {"migrate": {"condition": "service_completed_successfully"}}
    write_services(
        shop,
        migrate={"image": "app", "command": ["true"], **job},
        worker={"image": "app", "depends_on": waiting},
    )
    shop.up("--place=migrate=c --place=worker=c")


def roll_back(shop):
    shop.type("rollback")


def survey(shop, notes):
    session = replace(tool.open_session(shop.hosts), progress=lambda host, note: notes.append(str(note)))
    return session, "shop", survey_fleet(session)[0]["shop"]


def start(shop, *named, restarts=False):
    """Return the notes."""
    notes = []
    stages = plan_start(*survey(shop, notes), named, 5, restarts=restarts)
    tool.run_steps(shop.hosts, [step for stage in stages for step in stage.steps])
    return notes


def run(shop, service):
    """Return the container in which the command has run."""
    session, project, states = survey(shop, [])
    one_off, started = prepare_one_off(session, project, states, service, ""), []
    for host in shop.hosts:
        host.engine.on_start = started.append
    assert run_one_off(session, one_off, [], ["true"], {}, terminal=False) == 0
    return started[0]


def refuse(work, *arguments, **options):
    with pytest.raises(OverweaveError) as raised:
        work(*arguments, **options)
    assert raised.value.exit_code == 4
    return str(raised.value)


def type_up(shop, refusal):
    """Type the first `up` that a refusal advises."""
    words = re.search(r"`overweave up -p shop ?([^`]*)`", refusal)[1]
    shop.up(re.sub(r"(--\S+) ", r"\1=", words) if words.startswith("--") else "")


def test_start_does_not_run_the_job_that_a_service_waits_for(shop):
    deploy_worker(shop)
    worker, job = shop.find(shop.c, "worker"), shop.find(shop.c, "migrate")
    worker.is_running, runs = False, job.starts
    start(shop, "worker")
    assert (worker.is_running, job.starts) == (True, runs)


def test_start_works_where_a_dependency_has_no_container(shop):
    deploy_worker(shop)
    shop.c.engine.containers.remove(shop.find(shop.c, "migrate"))
    (worker := shop.find(shop.c, "worker")).is_running = False
    start(shop, "worker")
    assert worker.is_running


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("change", [{"image": "bad"}, {"environment": {"BAD": "1"}}])
def test_job_of_a_rejected_release_is_skipped_or_refused(shop, change, restarts):
    deploy_worker(shop)
    deploy_worker(shop, **change)
    roll_back(shop)
    worker, job = shop.find(shop.c, "worker"), shop.find(shop.c, "migrate")
    worker.is_running, runs = False, job.starts
    assert "migrate is not started" in " ".join(start(shop, restarts=restarts))
    assert "`overweave run -p shop migrate`" in refuse(start, shop, "migrate", restarts=restarts)
    assert (worker.is_running, job.starts) == (True, runs)


def test_service_that_a_rollback_has_returned_can_be_stopped_and_started(shop):
    for version in "12":
        write_services(shop, api={"image": f"api{version}", "environment": {"V": version}})
        shop.up("--place=api=c")
    roll_back(shop)
    (api := shop.find(shop.c, "api")).is_running = False
    assert (start(shop, "api"), api.is_running) == ([], True)


def test_run_takes_the_image_of_the_release_after_its_tag_has_moved(shop):
    deploy_worker(shop)
    released, shop.c.engine.images["app"] = shop.find(shop.c, "migrate").image_id, "sha256:staging"
    assert run(shop, "migrate").image_id == released


def test_run_without_the_image_of_the_release_is_refused_until_up(shop):
    deploy_worker(shop, image="job")
    shop.c.engine.prune()
    shop.c.engine.images["job"] = "sha256:staging"
    refusal = refuse(run, shop, "migrate")
    assert "is not on this host" in refusal
    shop.c.engine.images.pop("job")
    type_up(shop, refusal)
    assert run(shop, "migrate").image_id == shop.find(shop.c, "migrate").image_id


def test_run_in_a_half_done_update_is_refused_until_the_rollback(shop):
    deploy_worker(shop)
    with pytest.raises(OverweaveError):
        deploy_worker(shop, environment={"CRASH": "1"})
    assert "`overweave rollback -p shop`" in refuse(run, shop, "migrate")
    roll_back(shop)
    assert run(shop, "migrate").config["environment"] == {}


def test_run_works_in_a_project_without_a_release(shop):
    with pytest.raises(OverweaveError):
        deploy_worker(shop, environment={"CRASH": "1"})
    assert run(shop, "worker").config["image"] == "app"


def refuse_all(shop, service="db"):
    """Return the refusal that `start`, `restart` and `run` have in common."""
    (refusal,) = {
        refuse(start, shop, service),
        refuse(start, shop, service, restarts=True),
        refuse(run, shop, service),
    }
    return refusal


def test_database_does_not_start_without_its_disk(shop):
    shop.c.do("mkdir /mnt/pg /mnt/disk; mount --bind /mnt/disk /mnt/pg")
    shop.find(shop.start("/mnt/pg:/data").c).is_running = False
    shop.c.do("umount /mnt/pg")
    assert "is on a disk that is not mounted at /mnt/pg" in refuse_all(shop)
    assert shop.list_databases() == {}
    shop.c.do("mount --bind /mnt/disk /mnt/pg")
    start(shop)
    assert shop.list_databases() == {"c": ["row"]}


def test_database_that_has_lost_its_data_starts_empty_only_on_request(shop):
    shop.find(shop.start().c).is_running = False
    shop.c.do("rm /srv/docker/volumes/shop_data/_data/row")
    type_up(shop, refuse_all(shop))
    assert shop.list_databases() == {"c": []}


@pytest.mark.parametrize("last_step", ["stop db", "copy and verify", "remove db"])
def test_run_does_not_use_the_target_of_an_unfinished_move(shop, last_step):
    steps = shop.start().plan("--place=db=b --move-data").plan.steps
    end = next(index for index, step in enumerate(steps) if str(step).startswith(last_step))
    tool.run_steps(shop.hosts, steps[: end + 1])
    type_up(shop, refuse(run, shop, "db"))
    assert shop.list_databases() == {"b": ["row"]}
    assert run(shop, "db").mounts == shop.find(shop.b).mounts


def test_service_does_not_start_beside_the_container_of_its_former_name(shop):
    former = shop.find(shop.start().c)
    write_project(shop.folder, "pg")
    shop.up("--use-data=pg")
    shop.find(shop.c, "pg").is_running = False
    shop.c.engine.containers.append(former)
    former.is_running = True
    assert "`overweave stop -p shop db`" in refuse_all(shop, "pg")
    former.is_running = False
    start(shop)
    assert [c.service for c in shop.c.engine.containers if c.is_running] == ["pg"]
    assert "no part of the running release" in refuse(start, shop, "db")


def test_services_that_share_a_volume_start_beside_each_other(shop):
    shared = {"image": "app", "volumes": ["/mnt/media:/data"]}
    write_services(shop, db=shared, worker=shared)
    shop.up("--place=db=c --place=worker=c")
    shop.write(shop.c, "row")
    (worker := shop.find(shop.c, "worker")).is_running = False
    assert (start(shop, "worker"), worker.is_running) == ([], True)


def compare_checkout(shop):
    """Return what `run` says of the user's files."""
    notes = []
    session, project, states = survey(shop, notes)
    one_off = prepare_one_off(session, project, states, "migrate", "")
    warn_of_differences(session, ComposeSource(shop.folder), states[one_off.host], one_off)
    return " ".join(notes)


def test_run_says_in_what_the_checkout_differs(shop):
    (shop.folder / "sql").mkdir(parents=True)
    (shop.folder / "sql/1.sql").write_text("text")
    deploy_worker(shop, volumes=["./sql:/sql:ro"], environment={"V": "old"})
    assert compare_checkout(shop) == ""
    (shop.folder / "sql/2.sql").write_text("text")
    assert "in: mounted files;" in compare_checkout(shop)
    file = shop.folder / "compose.yaml"
    file.write_text(file.read_text().replace("old", "new"))
    assert "in: mounted files, settings;" in compare_checkout(shop)
    file.write_text("services: [")
    assert compare_checkout(shop) == ""


def test_one_off_container_is_listed_and_goes_down(shop):
    deploy_worker(shop)
    one_off = replace(shop.find(shop.c, "worker"), id="f" * 64, is_one_off=True)
    shop.c.engine.containers += [one_off, other := replace(one_off, id="e" * 64, project="other")]
    _, project, states = survey(shop, [])
    rows = list_rows({project: states}, with_one_offs=True)
    assert [row.name for row in rows if row.is_one_off] == [one_off.name]
    stages = plan_down(project, states, volumes=False)
    tool.run_steps(shop.hosts, [step for stage in stages for step in stage.steps])
    assert shop.c.engine.containers == [other]


def deploy_tiers(shop):
    """Run `up` for a proxy on a, which needs two services on b and c, which need a database on c."""
    client = {"image": "app", "depends_on": ["db"]}
    proxy = {"image": "app", "depends_on": ["api", "web"]}
    write_services(shop, db={"image": "app"}, api=client, web=client, cron={"image": "app"}, proxy=proxy)
    shop.up("--place=db=c --place=api=b,c --place=web=b,c --place=cron=c --place=proxy=a")


def describe_turns(stages):
    """Return what each stage does to containers, as in "b: stop api, web"."""
    turns = ([f"{s.host}: {s}" for s in stage.steps if isinstance(s, ServiceStep)] for stage in stages)
    return [turn for turn in turns if turn]


def run_stages(shop, stages):
    tool.run_steps(shop.hosts, [step for stage in stages for step in stage.steps])
    return describe_turns(stages)


def count_running(shop):
    return sum(container.is_running for host in shop.hosts for container in host.engine.containers)


def test_services_that_do_not_need_each_other_stop_start_and_go_down_together(shop):
    deploy_tiers(shop)

    def list_waves(verb):
        return [[f"c: {verb} cron, db"], [f"{host}: {verb} api, web" for host in "bc"], [f"a: {verb} proxy"]]

    def list_stops(verb):
        """Nothing needs cron, so it still has the database while it stops."""
        return [[f"a: {verb} proxy", f"c: {verb} cron"], list_waves(verb)[1], [f"c: {verb} db"]]

    assert run_stages(shop, [*plan_stop(*survey(shop, []), ())]) == list_stops("stop")
    assert count_running(shop) == 0
    assert run_stages(shop, plan_start(*survey(shop, []), (), 5, restarts=False)) == list_waves("start")
    assert count_running(shop) == 7
    assert describe_turns(plan_start(*survey(shop, []), ["api", "web"], 5, restarts=True)) == [
        ["b: restart api, web"],
        ["c: restart api, web"],
    ]
    stages = [*plan_down(*survey(shop, [])[1:], volumes=False)]
    assert run_stages(shop, stages) == list_stops("remove")
    assert not any(host.engine.containers for host in shop.hosts)


def test_service_waits_only_for_those_that_are_still_to_stop(shop):
    deploy_tiers(shop)
    assert order.list_stop_waves(survey(shop, [])[2], ["cron", "api", "db"]) == [["api", "cron"], ["db"]]
    shop.find(shop.a, "proxy").is_running = False
    assert order.list_stop_waves(survey(shop, [])[2]) == [["api", "cron", "proxy", "web"], ["db"]]


def test_order_of_stops_outlasts_an_update_of_one_service(shop):
    deploy_tiers(shop)
    shop.type("up web --no-deps --place web=b")
    assert describe_turns(plan_stop(*survey(shop, []), ["db", "proxy", "web"])) == [
        ["a: stop proxy"],
        ["b: stop web"],
        ["c: stop db"],
    ]


@pytest.mark.parametrize(
    ("fields", "waves"),
    [
        ({"dependencies": {}}, "cron db api web proxy"),
        ({"dependencies": {"cron": ["db"], "db": ["cron"]}}, "cron db api web proxy"),
        ({"members": [["api", "web"]]}, "cron,db api web proxy"),
    ],
    ids=["older record", "cycle", "members"],
)
def test_services_take_turns_unless_they_are_known_to_be_independent(shop, fields, waves):
    deploy_tiers(shop)
    for state in (states := survey(shop, [])[2]).values():
        state.record["placement"] |= fields
    assert " ".join(map(",".join, order.list_waves(states))) == waves
    assert [name for wave in order.list_stop_waves(states) for name in wave if name != "cron"] == [
        *("proxy", "web", "api", "db")
    ]


def test_compose_stops_the_services_beside_one_that_its_files_lack(shop):
    """Only Compose runs their `pre_stop`."""
    write_services(shop, api={"image": "app"}, old={"image": "app"})
    shop.up("--place=api=c --place=old=c")
    write_services(shop, api={"image": "app"})
    shop.up("")
    api, ran_at_docker_stop = shop.find(shop.c, "api"), []
    shop.c.engine.on_command = lambda words: words[0] == "stop" and ran_at_docker_stop.append(api.is_running)
    assert run_stages(shop, [*plan_stop(*survey(shop, []), ())]) == [["c: stop api, old"]]
    assert (ran_at_docker_stop, count_running(shop)) == ([False], 0)
