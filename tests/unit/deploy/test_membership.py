"""Tests of removing hosts from a swarm, from gathering facts to the final state, on fake engines."""

from __future__ import annotations

import pytest
from tests.contract.swarms import NO_SWARM
from tests.unit.sessions import OVERLAY_ID, FakeSessionFleet

from overweave.backends.swarm.steps.nodes import ChangeRole
from overweave.cli.report.questions import format_question
from overweave.core.errors import EngineError, OverweaveError, Refused, UsageError
from overweave.core.model import Access, Host
from overweave.deploy.membership import plan_remove_dead_host, plan_remove_live_host, remove_dead_host
from overweave.operations.hosts import RemoveDeadHost, RemoveHost
from overweave.operations.run import run_operation
from overweave.remote.facts.swarm.nodes import parse_membership
from overweave.remote.steps import LeaveNetwork, LeaveSwarm, Plan, RemoveNode

SWARM = {"backend": "swarm", "store": {}}
APP = {
    "Names": ["/app"],
    "Image": "busybox:1.36",
    "State": "running",
    "NetworkSettings": {
        "Networks": {
            "overweave": {
                "NetworkID": OVERLAY_ID,
                "EndpointID": "e1",
                "IPAddress": "10.211.0.2",
                "MacAddress": "02:42:0a:d3:00:02",
            }
        }
    },
}


@pytest.fixture
def fleet():
    return FakeSessionFleet(3, **SWARM).begin(managers=3)


def capture_refusal(call, *arguments, **named):
    with pytest.raises(Refused) as caught:
        call(*arguments, **named)
    return str(caught.value)


def list_step_types_and_hosts(plan):
    return [(type(step), step.host) for step in plan.steps]


def test_host_removal_plan_demotes_and_removes_node_and_returns_its_swarm_address(fleet):
    plan, address = plan_remove_live_host(fleet.session(), "host3")
    assert list_step_types_and_hosts(plan) == [
        (ChangeRole, "host1"),
        (LeaveSwarm, "host3"),
        (RemoveNode, "host1"),
    ]
    assert address == "10.0.0.13"


def test_host_removal_plan_uses_given_address_when_host_already_left_swarm(fleet):
    """Once a host has left, its facts no longer contain the address."""
    fleet.engines["host3"].leave_swarm()
    assert plan_remove_live_host(fleet.session(), "host3", address="10.0.0.13")[1] == "10.0.0.13"
    assert plan_remove_live_host(fleet.session(), "host3")[1] == ""


def test_removing_only_host_is_refused():
    assert capture_refusal(
        plan_remove_live_host, FakeSessionFleet(1, **SWARM).begin().session(), "host1"
    ) == ("host1: it is the only host\n  -> to remove the overlay from it, run `overweave destroy-overlay`")


def test_containers_on_overlay_block_host_removal_unless_disconnect_flag_is_given(fleet):
    fleet.engines["host3"].there = [APP]
    assert capture_refusal(plan_remove_live_host, fleet.session(), "host3") == (
        "host3: containers on this host use the overlay: app (overweave)\n"
        "  -> move or remove them, or add --disconnect: they keep running without the overlay"
    )
    plan, _ = plan_remove_live_host(fleet.session(), "host3", disconnect=True)
    assert plan.steps[0] == LeaveNetwork("host3", "the host leaves", "app", OVERLAY_ID, "overweave")


def test_swarm_node_removal_runs_on_a_manager_from_the_hosts_the_user_selected(fleet):
    plan, _ = plan_remove_live_host(fleet.session("host1", "host3"), "host3")
    assert list_step_types_and_hosts(plan)[-1] == (RemoveNode, "host1")


class User:
    """Notes the plans and the questions of a run, and gives one answer to all."""

    def __init__(self, agrees=True):
        self.agrees = agrees
        self.shown = []
        self.asked = []

    def show_proposal(self, proposal, new):
        self.shown += [proposal.plan] if new else []

    def show_further_steps(self, plan):
        self.shown.append(plan)

    def ask(self, question):
        self.asked.append(format_question(question))
        if not self.agrees:
            raise UsageError("no")
        return True


@pytest.mark.parametrize("name", ["host1", "host3"])
def test_removed_host_leaves_swarm_and_node_list(fleet, name):
    for engine in fleet.engines.values():
        del engine.overlays["overweave"]
    session = fleet.session()
    user = User()
    outcome = run_operation(session, RemoveHost(name), user)
    assert user.shown == session.admitted == [outcome.applied.plan]
    assert user.asked == [f"This removes {name} from the overlay."]
    assert (outcome.applied.result, outcome.proof) == (f"10.0.0.1{name[-1]}", None)
    assert not parse_membership(fleet.engines[name].info()).there
    others = [n for n in ("host1", "host2", "host3") if n != name]
    assert [n["Description"]["Hostname"] for n in fleet.engines["host2"].nodes()] == others


def test_removal_asks_about_the_containers_that_it_disconnects_and_keeps_all_nodes_if_declined(fleet):
    fleet.engines["host3"].there = [APP]
    user = User(agrees=False)
    with pytest.raises(UsageError, match=r"^no$"):
        run_operation(fleet.session(), RemoveHost("host3", disconnect=True), user)
    assert user.asked == [
        "This removes host3 from the overlay. These containers are disconnected: app (overweave) on host3."
    ]
    assert fleet.listed == ["host1", "host2", "host3"]


HOST_ALIVE_ERROR = (
    "host3: the host is not dead: its node at 10.0.0.13 answers the swarm's managers\n"
    "  -> run `overweave remove-host host3` without --dead, or power the host off first"
)


def open_session_without_host3(fleet):
    """Make host3 fail, and return a session of the remaining hosts."""
    fleet.lose("host3")
    return fleet.session("host1", "host2")


@pytest.mark.parametrize(
    ("name", "host", "given"),
    [
        ("host3", True, ""),
        ("host3", False, ""),
        ("10.0.0.13", False, ""),
        ("web3", False, "10.0.0.13"),
        ("host3", True, "10.0.0.13"),
    ],
)
def test_dead_host_is_identified_by_address_or_name(fleet, name, host, given):
    session = open_session_without_host3(fleet)
    plan, address = plan_remove_dead_host(session, name, fleet.host("host3") if host else None, address=given)
    assert list_step_types_and_hosts(plan) == [(ChangeRole, "host1"), (RemoveNode, "host1")]
    assert address == "10.0.0.13"


@pytest.mark.parametrize("reached", ["host3.example", "192.168.56.13", "127.0.0.1"])
def test_dead_host_with_different_ssh_address_is_identified_by_name(fleet, reached):
    plan, address = plan_remove_dead_host(
        open_session_without_host3(fleet), "host3", Host("host3", Access(reached))
    )
    assert (len(plan.steps), address) == (2, "10.0.0.13")


def test_dead_host_is_removed_from_node_list(fleet):
    for engine in fleet.engines.values():
        del engine.overlays["overweave"]
    user = User()
    operation = RemoveDeadHost("host3", fleet.host("host3"))
    applied = run_operation(open_session_without_host3(fleet), operation, user).applied
    assert user.shown == [applied.plan]
    assert user.asked == ["Continue only if the old machine host3 does not come back."]
    assert fleet.listed == ["host1", "host2"]
    assert (applied.result, len(applied.plan.steps)) == ("10.0.0.13", 2)
    session = fleet.session("host1", "host2")
    assert plan_remove_dead_host(session, "host3", fleet.host("host3")) == (Plan(), "")


def test_dead_host_removal_refuses_live_host(fleet):
    assert (
        capture_refusal(plan_remove_dead_host, fleet.session("host1", "host2"), "host3", fleet.host("host3"))
        == HOST_ALIVE_ERROR
    )


def test_dead_host_removal_waits_until_managers_see_node_down(fleet):
    manager, asked = fleet.engines["host1"], []
    nodes = manager.nodes

    def late():
        asked.append(1)
        if len(asked) == 4:
            fleet.lose("host3")
        return nodes()

    manager.nodes = late
    plan, _ = plan_remove_dead_host(fleet.session("host1", "host2"), "host3", fleet.host("host3"))
    assert list_step_types_and_hosts(plan) == [(ChangeRole, "host1"), (RemoveNode, "host1")]
    assert ("", "the swarm's managers still see host3: waiting until they miss it") in fleet.said


def test_dead_swarm_node_is_removed_even_if_replacement_machine_has_same_name(fleet):
    """`replace-host`: the new machine is asked, too, and is in no swarm."""
    fleet.engines["host3"].leave_swarm()
    plan, address = plan_remove_dead_host(fleet.session(), "host3", fleet.host("host3"))
    assert list_step_types_and_hosts(plan) == [(ChangeRole, "host1"), (RemoveNode, "host1")]
    assert address == "10.0.0.13"


def test_dead_host_removal_is_refused_without_responding_manager():
    fleet = FakeSessionFleet(3, **SWARM).begin()

    def nodes():
        raise EngineError(f"listing the swarm's nodes: {NO_SWARM}", status=503)

    fleet.engines["host1"].nodes = nodes
    assert capture_refusal(
        plan_remove_dead_host, open_session_without_host3(fleet), "host3", fleet.host("host3")
    ) == (
        "host3: the swarm has no leader, so no host can be removed from it\n"
        "  -> `overweave doctor` shows what is wrong with the managers"
    )


def test_node_remaining_after_removal_is_reported(fleet):
    for engine in fleet.engines.values():
        del engine.overlays["overweave"]
    fleet.engines["host1"].remove_node = lambda node: None
    session = open_session_without_host3(fleet)
    node = fleet.engines["host3"].node
    with pytest.raises(OverweaveError) as caught:
        remove_dead_host(session, "host3", fleet.host("host3"), lambda plan: None)
    assert str(caught.value) == (
        "after the changes the host has left traces:\n"
        f"    host1: remove the node host3 ({node}) from the swarm (the host is gone for good)\n"
        "  -> run the same command again; `overweave doctor` shows what else is wrong"
    )
