"""A member stops only beside fellows that pass their health checks now, whatever Docker remembers."""

import itertools
from dataclasses import replace

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_member_turns import APART, Quorum, replace_in_turns
from tests.kernel.test_member_upkeep import list_dangers, plan_restart, propose

from overweave.agent.project.readiness.watching import POLL_SECONDS
from overweave.cli.execution.operations import ask_question
from overweave.cli.execution.options import CHANGING
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.runner import TaskRun
from overweave.core.errors import OverweaveError, Refused
from overweave.operations.down import TakeDown
from overweave.operations.down_options import Removal
from overweave.operations.maintenance import Reboot
from overweave.operations.questions import make_question
from overweave.operations.services import StopProjectServices

pytestmark = pytest.mark.kernel
CHECK = {"test": ["CMD", "test", "!", "-e", "dead"]}


class Servers(Quorum):
    """Docker calls these members healthy, also once their servers have died."""

    def write_version(self, version, others=None, **more):
        super().write_version(version, others, healthcheck=CHECK, **more)

    def locate_death(self, host, name):
        return host.engine.locate(f"{self.find(host, name).mounts[0]['Source']}/dead")

    def revive_at_start(self, host, name):
        mark, on_start = self.locate_death(host, name), host.engine.on_start
        host.engine.on_start = lambda container: (mark.unlink(missing_ok=True), on_start(container))


@pytest.fixture
def servers(project_hosts, tmp_path):
    servers = Servers(project_hosts, tmp_path / "shop").start(APART)
    servers.cluster.forget()
    return servers


def plan_stop(servers, *services, **more):
    return propose(servers, StopProjectServices, services=services, **more).plan


def plan_down(servers, *services, **more):
    return propose(servers, TakeDown, names=("shop",), removal=Removal(False, False, False, ""), **more).plan


def test_member_whose_server_has_died_is_replaced_first(servers):
    servers.locate_death(servers.c, "m3").touch()
    servers.revive_at_start(servers.c, "m3")
    servers.write_version(2)
    assert servers.change("up") == replace_in_turns("m3@c", "m1@a", "m2@b")
    assert not servers.has_asked


def test_every_stop_beside_a_member_whose_server_has_died_is_a_risk(servers):
    servers.locate_death(servers.c, "m3").touch()
    servers.write_version(2)
    plans = (
        servers.plan("m1").plan,
        plan_restart(servers, "m1"),
        plan_stop(servers, "m1"),
        propose(servers, Reboot, "a").plan,
    )
    assert [*map(list_dangers, plans)] == [["m1 on a (without m3 on c)"]] * len(plans)


def test_server_that_dies_after_the_plan_keeps_the_next_member_running(servers):
    plan = plan_restart(servers, "m1")
    servers.locate_death(servers.c, "m3").touch()
    with pytest.raises(OverweaveError, match="service m3 fails its health check"):
        tool.run_steps(servers.hosts, plan.steps)
    assert servers.cluster.events == []


def test_members_that_all_fail_one_check_do_not_stop_together(servers):
    for host, name in zip(servers.hosts, servers.names, strict=True):
        servers.locate_death(host, name).touch()
    with pytest.raises(OverweaveError, match="fails its health check"):
        tool.run_steps(servers.hosts, plan_restart(servers).steps)
    assert servers.cluster.events == []


def test_first_member_that_ends_soon_after_it_was_ready_keeps_the_release_from_the_others(servers):
    servers.write_version(2)
    steps = [*map(str, servers.plan().plan.steps)]
    waits = [step for step in steps if step.startswith("wait for m")]
    assert waits == ["wait for m1, and watch for 10 s", "wait for m2", "wait for m3"]
    looks = itertools.count()

    def end_after_8_seconds(container):
        if container.config["environment"].get("VERSION") == "2" and container.is_running:
            container.is_running = next(looks) * POLL_SECONDS < 8

    servers.a.engine.on_inspect = end_after_8_seconds
    with pytest.raises(OverweaveError, match="service m1 has exited"):
        servers.type("up")
    assert not {"stop m2@b", "stop m3@c"}.intersection(servers.cluster.events)


def test_stop_risks_a_quorum_unless_it_takes_one_member_or_all(servers):
    assert [list_dangers(plan_stop(servers, *names)) for names in (["m1"], servers.names, [])] == [[]] * 3
    assert list_dangers(plan_stop(servers, "m1", "m2")) == ["m1 on a; m2 on b (together)"]
    assert list_dangers(plan_stop(servers, away=["c"])) == []


def test_down_on_all_hosts_risks_no_quorum_also_if_one_is_skipped(servers):
    assert [list_dangers(plan_down(servers, away=away)) for away in ([], ["c"])] == [[], []]


@pytest.mark.parametrize("plan_task", [plan_restart, plan_stop, plan_down])
def test_only_its_own_option_lets_a_run_on_one_host_stop_a_member(servers, plan_task):
    servers.hosts = [servers.b]
    question, session = make_question(plan_task(servers, "m2")), tool.open_session(servers.hosts)
    options = replace(CHANGING, yes=True)
    with pytest.raises(Refused, match=r"m2 on b \(without m1 on a; m3 on c\)") as refused:
        ask_question(TaskRun(session, Progress(), options), question)
    assert "`--risk-quorum`" in refused.value.hint
    assert not ask_question(TaskRun(session, Progress(), replace(options, risk_quorum=True)), question)
