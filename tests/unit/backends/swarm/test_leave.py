"""Tests of the preconditions and plans for removing a host from a swarm."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import format_plan_lines
from tests.unit.checks.doctor.overlay import make_attachment
from tests.unit.checks.doctor.swarmed import NETWORK, SwarmOverlay, make_swarm_attachment

from overweave.agent.model.labels import SWARM_TASK_LABEL
from overweave.backends.swarm.leave import is_node_still_ready, plan_dead_host_removal, plan_host_removal
from overweave.backends.swarm.steps.nodes import ChangeRole
from overweave.core.errors import Refused
from overweave.core.model import SPEC_LABEL
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.swarm.nodes import Node, SwarmFacts
from overweave.remote.facts.system.before import Before
from overweave.remote.steps import LeaveNetwork, LeaveSwarm, Plan, RemoveNode

DEMOTION_REASON = (
    "the host leaves; no worker can take its place: "
    "with 2 managers, the swarm has no leader as soon as 1 fails"
)


@pytest.fixture
def overlay():
    return SwarmOverlay()


def plan_live_removal(overlay, name, *, disconnect=False):
    return plan_host_removal(overlay.live(), name, disconnect=disconnect)


def plan_removal_without_host3(overlay, name="host3", address=""):
    """Plan the removal of a dead host from the facts of all hosts except host3."""
    overlay.forget("host3")
    return plan_dead_host_removal(overlay.live(), name, address)


def capture_refusal(call, *arguments, **named):
    with pytest.raises(Refused) as caught:
        call(*arguments, **named)
    return str(caught.value)


def clear_attachments(overlay, *names):
    """Detach all containers of these hosts from the overlay."""
    for name in names:
        overlay.attachments[int(name[-1])] = ()
    return overlay


def power_off_host(overlay, name):
    """Make a host's engine stop answering."""
    overlay.site.boxes[name].running = False
    overlay.attachments[int(name[-1])] = None
    return overlay


def replace_host_facts(overlay, name, **changes):
    """Return the swarm's live state with ``changes`` applied to the facts of one host."""
    live = overlay.live()
    host = replace(live.facts.hosts[name], **changes)
    return replace(live, facts=replace(live.facts, hosts={**live.facts.hosts, name: host}))


def test_worker_removal_undoes_deployment_on_host():
    overlay = clear_attachments(SwarmOverlay(managers=1), "host3")
    assert list(format_plan_lines(plan_live_removal(overlay, "host3"))) == [
        "-- anchor, probes and boot unit",
        "host3: remove overweave-boot.service (the deployment created it)",
        "host3: remove container overweave-anchor-overweave-host3 [restarts "
        "overweave-anchor-overweave-host3] [destructive] (the host leaves)",
        "-- the swarm",
        "host3: leave the swarm [destructive] (the host leaves)",
        "-- its node",
        "host1: remove the node host3 (n3) from the swarm [destructive] (the host leaves)",
        "-- what the engine made",
        "host3: remove network docker_gwbridge [destructive] (the swarm's engine made it)",
        "-- what was brought along",
        "host3: remove /var/lib/overweave/proven/overweave and its folder (the host leaves)",
        "host3: remove image busybox:1.36 (the deployment brought it)",
        "host3: remove /var/lib/overweave/before.json and its folder (the host is as it was)",
    ]


def test_manager_is_demoted_before_leaving(overlay):
    shown = list(format_plan_lines(plan_live_removal(clear_attachments(overlay, "host1"), "host1")))
    start = shown.index("-- fewer managers")
    assert shown[start : start + 6] == [
        "-- fewer managers",
        f"host2: make host1 a worker of the swarm ({DEMOTION_REASON})",
        "-- the swarm",
        "host1: leave the swarm [destructive] (the host leaves)",
        "-- its node",
        "host2: remove the node host1 (n1) from the swarm [destructive] (the host leaves)",
    ]


@pytest.mark.parametrize(("managers", "name"), [(1, "host2"), (1, "host3"), (3, "host1"), (3, "host3")])
def test_removal_is_idempotent_and_keeps_quorum(managers, name):
    overlay = clear_attachments(SwarmOverlay(managers), name)
    site = overlay.site
    site.carry_out(plan_live_removal(overlay, name))
    assert not plan_live_removal(overlay, name)
    box = site.boxes[name]
    assert (box.member, box.containers, box.boot_files, box.before) == ({}, {}, {}, None)
    assert sorted(box.networks) == ["bridge", "host", "none"]
    assert name not in {node["name"] for node in site.nodes.values()}
    assert site.has_quorum


def test_rerun_of_interrupted_removal_deletes_leftover_node():
    overlay = clear_attachments(SwarmOverlay(managers=1), "host3")
    site = overlay.site
    plan = plan_live_removal(overlay, "host3")
    site.carry_out(Plan(tuple(stage for stage in plan.stages if stage.title != "its node")))
    assert list(format_plan_lines(plan_live_removal(overlay, "host3"))) == [
        "-- its node",
        "host1: remove the node host3 (n3) from the swarm [destructive] (the host leaves)",
    ]


def test_user_containers_block_removal_without_disconnect(overlay):
    stopped = make_attachment(3, container="db", running=False, endpoint="", network=NETWORK)
    overlay.attachments[3] = (
        make_swarm_attachment(3),
        stopped,
        make_attachment(3, container="bare", network="b" * 64),
    )
    assert capture_refusal(plan_live_removal, overlay, "host3") == (
        "host3: containers on this host use the overlay: app-host3 (overweave), db (overweave, stopped)\n"
        "  -> move or remove them, or add --disconnect: they keep running without the overlay"
    )
    first = plan_live_removal(overlay, "host3", disconnect=True).stages[0]
    assert first.title == "containers off the overlay"
    assert first.steps == (
        LeaveNetwork("host3", "the host leaves", "app-host3", NETWORK, "overweave"),
        LeaveNetwork("host3", "the host leaves", "db", NETWORK, "overweave"),
    )


def test_liveness_check_picks_down_node_when_address_is_shared():
    """Two nodes share an address after a machine was rebuilt."""
    new = Node("n9", "host3", "worker", "active", "ready", "10.0.0.13")
    old = replace(new, id="n3", state="down")
    for name, address in (("host3", ""), ("web", "10.0.0.13")):
        assert not is_node_still_ready(SwarmFacts({"n9": new, "n3": old}), name, address)
        assert is_node_still_ready(SwarmFacts({"n9": new}), name, address)
    assert not is_node_still_ready(SwarmFacts({"n9": new}), "host4", "")
    assert not is_node_still_ready(None, "host3", "")


def test_overweave_containers_do_not_block_removal(overlay):
    overlay.site.boxes["host3"].containers["app-host3"] = ["busybox:1.36", True, {SPEC_LABEL: "1"}]
    assert not any(isinstance(step, LeaveNetwork) for step in plan_live_removal(overlay, "host3").steps)


def test_service_tasks_block_removal_even_with_disconnect(overlay):
    box = overlay.site.boxes["host3"]
    box.hostname = "web3.example"
    for n in range(1, 6):
        box.containers[f"web.{n}.x"] = ["nginx", True, {SWARM_TASK_LABEL: f"t{n}"}]
    for disconnect in (False, True):
        assert capture_refusal(plan_live_removal, overlay, "host3", disconnect=disconnect) == (
            "host3: services have tasks on this host: web.1.x, web.2.x, web.3.x and 2 more\n"
            "  -> to move them, run `docker node update --availability drain host3` on a manager"
        )


def test_stopped_service_tasks_do_not_block_removal(overlay):
    """A drained node keeps the containers of its last tasks, stopped."""
    overlay.site.boxes["host3"].containers["web.1.x"] = ["nginx", False, {SWARM_TASK_LABEL: "t1"}]
    overlay.attachments[3] = (make_swarm_attachment(3, container="web.1.x", running=False, endpoint=""),)
    assert not any(isinstance(step, LeaveNetwork) for step in plan_live_removal(overlay, "host3").steps)


@pytest.mark.parametrize("name", ["host1", "host3"])
def test_removal_is_refused_while_engine_is_down(overlay, name):
    assert capture_refusal(plan_live_removal, power_off_host(overlay, name), name) == (
        f"{name}: the engine is down, so it can't leave the overlay: the engine does not answer\n"
        "  -> start it: `systemctl start docker`; if the host is gone for good, power it off and add "
        "--dead"
    )


def test_removal_is_refused_without_docker(overlay):
    overlay.site.boxes["host3"].installed = overlay.site.boxes["host3"].running = False
    assert capture_refusal(plan_live_removal, overlay, "host3") == (
        "host3: the engine is down, so it can't leave the overlay: Docker is not installed: there is no "
        "dockerd\n"
        "  -> start it: `systemctl start docker`; if the host is gone for good, power it off and add "
        "--dead"
    )


NO_OTHER_MANAGER_ERROR = (
    "none of the other hosts given is a manager of the swarm: without this one the overlay is lost\n"
    "  -> set `swarm: managers: 3` for more managers, or run `overweave destroy-overlay` to remove the "
    "overlay "
    "from all hosts"
)


def list_role_changes(plan):
    return [(step.host, step.name, step.manager) for step in plan.steps if isinstance(step, ChangeRole)]


def test_removing_sole_manager_promotes_worker_first():
    overlay = clear_attachments(SwarmOverlay(managers=1), "host1")
    plan = plan_live_removal(overlay, "host1")
    assert list_role_changes(plan) == [("host1", "host2", True), ("host2", "host1", False)]
    overlay.site.carry_out(Plan(plan.stages[:1]))
    assert list_role_changes(plan_live_removal(overlay, "host1")) == [("host2", "host1", False)], (
        "after an interruption"
    )
    overlay.site.carry_out(plan_live_removal(overlay, "host1"))
    assert overlay.site.has_quorum


def test_removing_sole_manager_is_refused_without_ready_worker():
    overlay = power_off_host(
        power_off_host(clear_attachments(SwarmOverlay(managers=1), "host1"), "host2"), "host3"
    )
    assert capture_refusal(plan_live_removal, overlay, "host1") == f"host1: {NO_OTHER_MANAGER_ERROR}"


def test_worker_removal_is_refused_if_host_list_includes_no_manager():
    overlay = clear_attachments(SwarmOverlay(managers=1), "host3")
    hosts = {name: settings for name, settings in overlay.site.wanted["hosts"].items() if name != "host1"}
    overlay.site.wanted = overlay.site.wanted | {"hosts": hosts}
    assert capture_refusal(plan_live_removal, overlay, "host3") == f"host3: {NO_OTHER_MANAGER_ERROR}"


def test_worker_removal_is_refused_if_sole_manager_is_unreachable():
    overlay = clear_attachments(SwarmOverlay(managers=1), "host3")
    overlay.nodes[1] = {"manager": "unreachable"}
    assert capture_refusal(plan_live_removal, overlay, "host3") == f"host3: {NO_OTHER_MANAGER_ERROR}"


def test_removal_uses_next_manager_when_first_is_down(overlay):
    power_off_host(clear_attachments(overlay, "host3"), "host1")
    managers = {
        step.host
        for step in plan_live_removal(overlay, "host3").steps
        if isinstance(step, ChangeRole | RemoveNode)
    }
    assert managers == {"host2"}


def test_host_that_never_joined_gets_only_local_cleanup():
    """The deployment was interrupted after writing its undo records, so no manager is needed."""
    overlay = clear_attachments(SwarmOverlay(managers=1), "host3")
    box = overlay.site.boxes["host3"]
    box.containers.clear()
    overlay.site._leave(box)
    overlay.site.nodes.pop("n3")
    power_off_host(overlay, "host1")
    assert [stage.title for stage in plan_live_removal(overlay, "host3").stages] == [
        "anchor, probes and boot unit",
        "what the engine made",
        "what was brought along",
    ]


def test_host_already_out_of_swarm_needs_no_disconnects():
    overlay = SwarmOverlay(managers=1)
    box = overlay.site.boxes["host3"]
    box.containers.clear()
    overlay.site._leave(box)
    assert overlay.attachments[3][0].running, "as its engine still lists it"
    assert not any(isinstance(step, LeaveNetwork) for step in plan_live_removal(overlay, "host3").steps)


def test_removal_keeps_preexisting_gwbridge_and_image(overlay):
    before = Before(frozenset({"bridge", "docker_gwbridge"}), frozenset({"busybox:1.36"}), False, False)
    overlay.site.boxes["host3"].before = before
    shown = list(format_plan_lines(plan_live_removal(clear_attachments(overlay, "host3"), "host3")))
    assert not any("docker_gwbridge" in line or "busybox" in line for line in shown)


def test_preexisting_swarm_member_stays_in_swarm(overlay):
    """The host keeps its service tasks, and stays even if it is the only manager."""
    box = overlay.site.boxes["host3"]
    box.before = replace(box.before, swarm=True, networks=box.before.networks | {"docker_gwbridge"})
    box.containers["shop.1"] = ["nginx", True, {SWARM_TASK_LABEL: "x"}]
    assert [
        stage.title for stage in plan_live_removal(clear_attachments(overlay, "host3"), "host3").stages
    ] == [
        "anchor, probes and boot unit",
        "what was brought along",
    ]


def test_removal_keeps_images_and_bridges_if_hosts_predeploy_state_was_not_saved(overlay):
    overlay.site.boxes["host3"].before = None
    titles = [stage.title for stage in plan_live_removal(clear_attachments(overlay, "host3"), "host3").stages]
    assert titles == ["anchor, probes and boot unit", "fewer managers", "the swarm", "its node"]


def test_locked_engine_leaves_swarm_without_node_removal(overlay):
    """A locked engine reports no node ID, so its node stays listed and the doctor reports it."""
    overlay.site.boxes["host3"].member = {"state": "locked"}
    steps = plan_live_removal(clear_attachments(overlay, "host3"), "host3").steps
    assert [step.host for step in steps if isinstance(step, LeaveSwarm)] == ["host3"]
    assert not any(isinstance(step, RemoveNode) for step in steps)


@pytest.mark.parametrize("by", ["host3", "10.0.0.13"])
def test_dead_worker_is_removed_by_name_or_address(by):
    plan, address = plan_removal_without_host3(power_off_host(SwarmOverlay(managers=1), "host3"), by)
    assert list(format_plan_lines(plan)) == [
        "-- its node",
        f"host1: remove the node {by} (n3) from the swarm [destructive] (the host is gone for good)",
    ]
    assert address == "10.0.0.13"


def test_dead_manager_is_demoted_before_node_removal(overlay):
    plan, address = plan_removal_without_host3(power_off_host(overlay, "host3"), "host3", "10.0.0.13")
    assert plan.steps == (
        ChangeRole("host1", DEMOTION_REASON, "n3", "host3", False),
        RemoveNode("host1", "the host is gone for good", "n3", "host3"),
    )
    assert address == "10.0.0.13"


def test_dead_host_removal_is_idempotent(overlay):
    plan, address = plan_removal_without_host3(power_off_host(overlay, "host3"))
    overlay.site.carry_out(plan)
    assert plan_removal_without_host3(overlay, address=address) == (Plan(), "10.0.0.13")
    assert plan_removal_without_host3(overlay) == (Plan(), "")


def test_removing_unknown_dead_host_yields_empty_plan(overlay):
    assert plan_removal_without_host3(overlay, "elsewhere") == (Plan(), "")
    assert plan_removal_without_host3(overlay, "elsewhere", "10.9.9.9") == (Plan(), "10.9.9.9")


def test_dead_host_removal_refuses_live_host(overlay):
    assert capture_refusal(plan_removal_without_host3, overlay) == (
        "host3: the host is not dead: its node at 10.0.0.13 answers the swarm's managers\n"
        "  -> run `overweave remove-host host3` without --dead, or power the host off first"
    )


def test_dead_host_removal_picks_down_node_when_name_is_shared(overlay):
    overlay.site.nodes |= {
        "old": {"name": "host3", "role": "worker", "address": "10.0.0.77", "gone": 1},
    }
    plan, address = plan_removal_without_host3(overlay)
    assert (plan.steps, address) == (
        (RemoveNode("host1", "the host is gone for good", "old", "host3"),),
        "10.0.0.77",
    )


@pytest.mark.parametrize("leader", [None, False])
def test_dead_host_removal_is_refused_without_leader(overlay, leader):
    if leader is None:
        power_off_host(power_off_host(overlay, "host1"), "host2")
    overlay.nodes |= {n: {"leader": False} for n in (1, 2)}
    assert capture_refusal(plan_removal_without_host3, power_off_host(overlay, "host3")) == (
        "host3: the swarm has no leader, so no host can be removed from it\n"
        "  -> `overweave doctor` shows what is wrong with the managers"
    )


def test_dead_host_removal_is_refused_without_reachable_manager(overlay):
    overlay.nodes |= {n: {"manager": "unknown"} for n in (1, 2)}
    assert capture_refusal(plan_removal_without_host3, power_off_host(overlay, "host3")) == (
        "host3: the swarm has no leader, so no host can be removed from it\n"
        "  -> also name a host that is a manager"
    )


def test_dead_node_is_removed_via_another_manager_than_its_same_named_replacement(overlay):
    """`replace-host` looks at the new machine, too: it may be in the swarm already."""
    overlay.site.nodes |= {
        "old": {"name": "host1", "role": "manager", "address": "10.0.0.77", "gone": 1},
    }
    plan, _ = plan_dead_host_removal(overlay.live(), "host1", "")
    assert {step.host for step in plan.steps} == {"host2"}


def test_host_without_docker_is_not_used_as_manager(overlay):
    live = replace_host_facts(overlay, "host1", engine=Absent("gone"))
    plan = plan_host_removal(live, "host3", disconnect=True)
    assert {step.host for step in plan.steps if isinstance(step, RemoveNode)} == {"host2"}
