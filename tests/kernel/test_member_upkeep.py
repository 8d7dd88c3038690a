"""`drain`, `restart` and a host's maintenance keep the members of a set apart, and stop one at a time."""

import json
from functools import partial

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

from overweave.core.errors import OverweaveError
from overweave.operations.maintenance import Reboot, RecoverServices
from overweave.operations.questions import Consent, Effect, make_question
from overweave.operations.services import StartProjectServices
from overweave.projects.change.way_back import spell_undo
from overweave.projects.daily.downtime import order_sick_first, survey_answering_projects

pytestmark = pytest.mark.kernel


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def deploy(shop, others=None, **places):
    """Run `up` for members with one image, each on the hosts with these letters. Each has written a row."""
    services = {
        name: {"image": "db", "volumes": [f"{name}:/data"], "healthcheck": {"test": ["CMD", "true"]}}
        for name in places
        if name not in (others or {})
    }
    document = {"services": services | (others or {}), "volumes": {name: {} for name in services}}
    shop.folder.mkdir(exist_ok=True)
    (shop.folder / "compose.yaml").write_text(json.dumps(document))
    clusters = "".join(f"--members={name} " for name in services if places[name][1:])
    shop.type(
        f"up {clusters}" + " ".join(f"--place={name}={','.join(hosts)}" for name, hosts in places.items())
    )
    for host in shop.hosts:
        for container in (c for c in host.engine.containers if c.service in services):
            host.engine.locate(f"{container.mounts[0]['Source']}/row").write_text(host.name)


def list_running(shop):
    return {f"{c.service}@{host.name}" for host in shop.hosts for c in host.engine.containers if c.is_running}


def test_drain_takes_the_host_without_a_fellow_although_it_has_more_services(shop):
    deploy(shop, {"x": {"image": "app"}, "y": {"image": "app"}}, db1="a", db2="c", x="b", y="b")
    shop.type("drain c --move-data")
    assert list_running(shop) == {"db1@a", "db2@b", "x@b", "y@b"}


@pytest.mark.parametrize("places", [{"db1": "a", "db2": "b", "db3": "c"}, {"db3": "abc"}])
@pytest.mark.parametrize("options", ["", "--move-data", "--use-data shop/db3"])
def test_member_without_a_free_host_stays_and_the_rest_moves_and_returns(shop, places, options):
    deploy(shop, {"web": {"image": "app"}}, web="c", **places)
    before, member = list_running(shop), shop.find(shop.c, "db3")
    notes = shop.type(f"drain c {options}").planned.change.notes
    assert notes[0] == "shop/db3 stays on c, because it would be beside another member of its set"
    assert len(notes) == (1 if len(places) == 1 else 2)
    assert list_running(shop) == before - {"web@c"} | {"web@a"}
    shop.type("drain c --undo")
    assert (list_running(shop), shop.find(shop.c, "db3"), member.starts) == (before, member, 1)


@pytest.mark.parametrize("option", ["--stay-members", "--to a"])
def test_member_stays_with_its_sidecar_on_request_or_if_the_target_has_a_fellow(shop, option):
    deploy(shop, {"side": {"image": "app", "network_mode": "service:db2"}}, db1="a", db2="c")
    shop.type(f"drain c --move-data {option}")
    assert list_running(shop) == {"db1@a", "db2@c", "side@c"}


def test_set_that_is_all_on_one_host_moves_as_a_whole(shop):
    deploy(shop, db1="c", db2="c")
    shop.type("drain c --move-data --stay-members")
    assert list_running(shop) == {"db1@a", "db2@a"}


def test_member_that_a_drain_has_given_up_returns_by_the_printed_command(shop):
    deploy(shop, db="abc")
    outcome = shop.type("drain c --place shop/db=a,b --use-data shop/db")
    assert (list_running(shop), outcome.planned.change.notes) == ({"db@a", "db@b"}, [])
    with pytest.raises(OverweaveError, match="--use-data shop/db") as refused:
        shop.type("drain c --undo")
    assert "separate_data" not in str(refused.value)
    shop.type(spell_undo(outcome.planned).removeprefix("overweave "))
    assert shop.list_databases() == {"a": ["row"], "b": ["row"], "c": ["row"]}


def propose(shop, kind, *arguments, away=(), **options):
    """Return the proposal of an operation that surveys the projects."""
    session = tool.open_session([host for host in shop.hosts if host.name not in away], away)
    return kind(*arguments, survey=partial(survey_answering_projects, session), **options).propose(session)


def plan_restart(shop, *services, away=()):
    return propose(shop, StartProjectServices, services=services, restarts=True, timeout=1, away=away).plan


def record_starts(shop, health=""):
    """Return a list that gets each start. The containers then have this health."""
    starts = []

    def note_start(host, container):
        starts.append(f"{container.service}@{host.name}")
        container.relapse = health

    for host in shop.hosts:
        host.engine.on_start = partial(note_start, host)
    return starts


def list_dangers(plan):
    return [members for members, _ in make_question(plan).list_subjects(Effect.ENDANGER_CLUSTER)]


@pytest.mark.parametrize("health", ["unhealthy", "starting"])
def test_restart_takes_the_stopped_member_first_and_then_the_sick_one(shop, health):
    deploy(shop, db1="a", db2="b", db3="c")
    shop.find(shop.b, "db2").relapse = health
    shop.find(shop.c, "db3").is_running = False
    starts, plan = record_starts(shop), plan_restart(shop)
    tool.run_steps(shop.hosts, plan.steps)
    assert (starts, list_dangers(plan)) == (["db3@c", "db2@b", "db1@a"], [])


@pytest.mark.parametrize("health", ["unhealthy", "starting"])
def test_restart_stops_no_second_member_while_the_first_is_not_healthy(shop, health):
    deploy(shop, db="abc")
    starts = record_starts(shop, health)
    with pytest.raises(OverweaveError, match=f"db is {health}"):
        tool.run_steps(shop.hosts, plan_restart(shop).steps)
    assert starts == ["db@a"]


def test_restart_of_one_member_waits_for_a_fellow_that_is_starting(shop):
    deploy(shop, db1="a", db2="b")
    shop.find(shop.b, "db2").relapse = "starting"
    starts = record_starts(shop)
    with pytest.raises(OverweaveError, match="db2 is starting"):
        tool.run_steps(shop.hosts, plan_restart(shop, "db1").steps)
    assert starts == []


@pytest.mark.parametrize("restarts", [False, True])
def test_members_of_which_none_serves_all_start_before_the_first_wait(shop, restarts):
    deploy(shop, db1="a", db2="b", db3="c")
    for host in shop.hosts:
        (member,) = host.engine.containers
        member.is_running, member.relapse = restarts, "unhealthy"
    plan = propose(shop, StartProjectServices, restarts=restarts, timeout=1).plan
    starts = record_starts(shop, "unhealthy")
    with pytest.raises(OverweaveError, match="is unhealthy"):
        tool.run_steps(shop.hosts, plan.steps)
    assert starts == ["db1@a", "db2@b", "db3@c"]


@pytest.mark.parametrize("away", [(), ("c",)])
def test_restart_asks_although_it_was_requested_if_a_fellow_is_sick_or_away(shop, away):
    deploy(shop, db1="a", db2="b", db3="c")
    questions = []
    consent = Consent(questions.append)
    for health in ("", "unhealthy"):
        shop.find(shop.c, "db3").relapse = health
        plan = plan_restart(shop, "db1", away=away if health else ())
        consent.take_for_granted(plan)
        consent.require(plan)
    assert [[found.subject for found in question.disturbances] for question in questions] == [
        ["db1 on a (without db3 on c)"]
    ]


def test_host_with_a_sick_member_goes_first_and_any_other_needs_consent(shop):
    deploy(shop, db="abc")
    assert list_dangers(propose(shop, Reboot, "a").plan) == []
    shop.find(shop.c).relapse = "unhealthy"
    assert order_sick_first(survey_answering_projects(tool.open_session(shop.hosts)), "abc") == [*"cab"]
    assert list_dangers(propose(shop, Reboot, "c").plan) == []
    assert list_dangers(propose(shop, Reboot, "a").plan) == ["db on a (without db on c)"]


def test_reboot_of_a_host_with_two_members_of_three_needs_consent(shop):
    deploy(shop, db1="a", db2="a", db3="c")
    assert list_dangers(propose(shop, Reboot, "a").plan) == ["db1 on a; db2 on a (together)"]


def prepare_reboot(shop):
    """Drain c, and run all that precedes its reboot. Return what is to be awaited afterwards."""
    shop.type("drain c --stay-members")
    proposal = propose(shop, Reboot, "c")
    tool.run_steps(shop.hosts, proposal.plan.steps[:-1])
    return proposal.details


@pytest.mark.parametrize("way_back", ["return", "resumed return"])
def test_member_and_its_sidecar_stop_before_the_reboot_and_start_after_it(shop, way_back):
    deploy(shop, {"side": {"image": "app", "network_mode": "service:db2"}}, db1="a", db2="c")
    recovery = prepare_reboot(shop)
    assert list_running(shop) == {"db1@a"}
    plan = propose(shop, RecoverServices, recovery=recovery if way_back == "return" else ()).plan
    tool.run_steps(shop.hosts, plan.steps)
    assert list_running(shop) == {"db1@a", "db2@c", "side@c"}


def test_undo_of_the_drain_starts_the_member_that_was_stopped_for_the_reboot(shop):
    deploy(shop, db1="a", db2="c")
    prepare_reboot(shop)
    shop.type("drain c --undo")
    assert list_running(shop) == {"db1@a", "db2@c"}


def test_member_that_the_user_has_stopped_stays_down_after_the_reboot(shop):
    deploy(shop, db1="a", db2="c")
    shop.find(shop.c, "db2").is_running = False
    tool.run_steps(shop.hosts, propose(shop, RecoverServices, recovery=prepare_reboot(shop)).plan.steps)
    assert list_running(shop) == {"db1@a"}


def test_wait_after_a_reboot_is_for_all_that_was_healthy_and_allows_for_the_start_period(shop):
    check = {"test": ["CMD", "true"], "start_period": "1h"}
    others = {"api": {"image": "app", "healthcheck": check}, "plain": {"image": "app"}}
    deploy(shop, others, db="ac", api="ab", plain="b")
    shop.find(shop.b, "api").relapse = "unhealthy"
    shop.find(shop.c).relapse = "unhealthy"
    ((wait,),) = (stage.steps for stage in prepare_reboot(shop))
    assert ({*wait.members}, wait.seconds) == ({("api", "a"), ("db", "a"), ("db", "c")}, 600 + 3600)
