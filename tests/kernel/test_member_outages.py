"""Every plan that stops members, as with their engines, waits for their fellows or takes --risk-quorum."""

from dataclasses import replace

import pytest
from tests.golden.site import Site
from tests.kernel.project_fleet import tool
from tests.kernel.test_member_health import Servers
from tests.kernel.test_member_turns import APART
from tests.kernel.test_member_upkeep import list_dangers
from tests.unit.operations.test_run import Scripted, User

from overweave.cli.execution.operations import ask_question
from overweave.cli.execution.options import RESTARTING
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.runner import TaskRun
from overweave.core.errors import OverweaveError, Refused
from overweave.operations.model import NO_AFTERCARE, Proposal
from overweave.operations.run import run_operation
from overweave.projects.survey.facts import survey_project
from overweave.remote.facts.installed.projects import ProjectFacts
from overweave.remote.steps import PassGate, Plan, RestartEngine, Stage, StopContainers, make_plan
from overweave.remote.steps.containers import RestartSidecar

pytestmark = pytest.mark.kernel
CONTAINERS = {"a": ("shop-m1-1",), "b": ("shop-m2-1",), "c": ("shop-m3-1",)}


class Script(User):
    """Has given --yes, and some other options."""

    def __init__(self, session, **options):
        super().__init__()
        self.run = TaskRun(session, Progress(), replace(RESTARTING, yes=True, **options))

    def ask(self, question):
        return ask_question(self.run, question)


@pytest.fixture
def servers(project_hosts, tmp_path):
    return Servers(project_hosts, tmp_path / "shop").start(APART)


@pytest.fixture
def session(servers):
    """A session that has found the hosts' records."""
    session, host = tool.open_session(servers.hosts), Site().facts().hosts["host1"]
    hosts = {
        name: replace(host, name=name, projects=ProjectFacts({"shop": state.record}))
        for name, state in survey_project(session, "shop").items()
    }
    session.remember(replace(session.found, hosts=hosts))
    return session


def restart_engines(*batches):
    """Return a plan that restarts the hosts with these letters, with a gate after each batch."""
    stages = []
    for hosts in batches:
        stages += (
            Stage("engines", tuple(RestartEngine(host, "why", CONTAINERS[host]) for host in hosts)),
            Stage("gate", (PassGate("", "why", tuple(hosts), {}, {}, {h: CONTAINERS[h] for h in hosts}),)),
        )
    return make_plan(*stages)


def migrate(host):
    """Return a host's turn in a migration. Its members don't reach those of the later turns."""
    stop, gate = StopContainers(host, "why", CONTAINERS[host]), PassGate("", "why", (host,), {}, {}, {})
    return make_plan(Stage("containers", (stop,)), Stage("gate", (gate,)))


class InTurns(Scripted):
    """Proposes its ``later`` plans as one, and applies them one by one."""

    def apply(self, session, proposal, confirm):
        return super().apply(session, replace(proposal, plan=Plan()), confirm)


def run_plans(session, *plans, **options):
    """Return the steps that an operation with these plans would apply."""
    whole = Proposal(Plan(sum((plan.stages for plan in plans), ())), None, aftercare=NO_AFTERCARE)
    run_operation(session, InTurns(whole, later=plans), Script(session, **options))
    return [step for plan in session.admitted for step in plan.steps]


def list_waits(steps):
    return {n: str(step) for n, step in enumerate(steps) if str(step).startswith("wait for the health")}


@pytest.mark.parametrize("plans", [[restart_engines(*"abc")], [*map(restart_engines, "abc")]])
def test_each_engine_waits_for_the_members_on_the_other_hosts(servers, session, plans):
    steps = run_plans(session, *plans)
    assert list_waits(steps) == {
        0: "wait for the health of m2 on b; m3 on c, before m1 on a may stop",
        3: "wait for the health of m1 on a; m3 on c, before m2 on b may stop",
        6: "wait for the health of m1 on a; m2 on b, before m3 on c may stop",
    }
    tool.run_steps(servers.hosts, [steps[3]])
    servers.locate_death(servers.a, "m1").touch()
    with pytest.raises(OverweaveError, match="service m1 fails its health check"):
        tool.run_steps(servers.hosts, [replace(steps[3], seconds=1)])


@pytest.mark.parametrize(
    ("plans", "risk"),
    [
        ([restart_engines("abc")], "m1 on a; m2 on b; m3 on c"),
        ([restart_engines("a", "bc")], "m2 on b; m3 on c"),
        ([*map(migrate, "abc")], "m1 on a; m2 on b; m3 on c"),
    ],
)
def test_members_stop_together_only_with_their_own_option(session, plans, risk):
    with pytest.raises(Refused, match=rf"stop: {risk} \(together\)"):
        run_plans(session, *plans)
    assert session.admitted == []
    assert len(list_waits(run_plans(session, *plans, risk_quorum=True))) == 1 + ("m1" not in risk)


@pytest.mark.parametrize(
    "step",
    [
        RestartEngine("a", "why", CONTAINERS["a"]),
        StopContainers("a", "why", CONTAINERS["a"]),
        RestartSidecar("a", "why", *CONTAINERS["a"]),
    ],
)
def test_plan_that_was_made_on_the_way_stops_no_member_beside_a_dead_server(servers, session, step):
    servers.locate_death(servers.c, "m3").touch()
    operation = Scripted(
        Proposal(Plan(), None, aftercare=NO_AFTERCARE), later=[make_plan(Stage("", (step,)))]
    )
    with pytest.raises(Refused, match=r"m1 on a \(without m3 on c\)"):
        run_operation(session, operation, Script(session))
    assert not any(session.admitted)


def test_sick_member_may_restart_first_and_is_then_awaited(servers, session):
    servers.locate_death(servers.c, "m3").touch()
    assert list_waits(run_plans(session, restart_engines(*"ca"))) == {
        2: "wait for the health of m2 on b; m3 on c, before m1 on a may stop"
    }


def test_stop_of_another_container_waits_for_nobody(servers, session):
    servers.locate_death(servers.c, "m3").touch()
    step = StopContainers("a", "why", ("other",))
    assert run_plans(session, make_plan(Stage("", (step,)))) == [step]


def test_dry_run_shows_the_wait(session):
    user, session = User(), replace(session, is_dry_run=True)
    run_operation(session, Scripted(Proposal(restart_engines("ab"), None)), user)
    assert [*map(list_dangers, user.shown)] == [["m1 on a; m2 on b (together)"]]
