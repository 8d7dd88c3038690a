"""What is wrong with a swarm: its managers, its nodes, the gossip of its networks, and what is left alone."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.checks.doctor.overlay import Overlay, address, mac, make_fdb_entry, make_link, vtep
from tests.unit.checks.doctor.swarmed import (
    DEVICE,
    NETWORK,
    SWARM_NAMESPACE,
    VNI,
    SwarmOverlay,
    make_swarm_attachment,
    make_swarm_namespace,
)

from overweave.backends.swarm.doctor import swarm
from overweave.checks.doctor.checks import run_doctor_checks
from overweave.checks.doctor.plan import plan_repair
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.findings import Severity
from overweave.fleet.fault import FAULT_GRACE_SECONDS
from overweave.remote.facts.net.namespaces import Namespace
from overweave.remote.facts.store.records import EndpointRecord
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.steps import FdbRepair, PassGate, RejoinNetwork, RepairFdb, RestartEngine

NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def overlay():
    return SwarmOverlay()


def get_only_fault(overlay):
    (fault,) = overlay.faults()
    return fault


def get_finding_fields(fault):
    finding = fault.finding
    return (str(finding.severity), finding.check, finding.host, finding.seen, finding.matters, finding.fix)


def detach_host3_containers(overlay):
    """Take host3's containers off the network, with the other hosts' neighbour and FDB entries for them."""
    overlay.attachments[3] = ()
    for number in (1, 2):
        namespace = make_swarm_namespace(number)
        overlay.change(number, neighbours=namespace.neighbours[:1], forwarding=namespace.forwarding[:1])


def make_repair_plan(overlay):
    live = overlay.live()
    return plan_repair(live, run_doctor_checks(live))


@pytest.mark.parametrize("managers", [1, 3])
def test_healthy_swarm_has_no_fault(managers):
    assert SwarmOverlay(managers).told() == []


def test_cluster_store_fleet_has_no_swarm_findings():
    overlay = Overlay()
    assert overlay.live().facts.swarm is None
    assert not any(check.startswith("swarm.") for check, _, _ in overlay.told())


def test_cluster_store_checks_are_skipped_for_swarm(overlay):
    """No registrations, no gossip that can be read, no backups, no certificates of ours."""
    for box in overlay.site.boxes.values():
        box.backup = {"runs": False, "failed": True}
        box.registered = box.gossips = False
    overlay.chosen = dict.fromkeys(overlay.chosen, "10.9.9.9")
    assert overlay.told() == []


NO_LEADER_IMPACT_AND_FIX = (
    "no container can join its networks or leave them; what runs goes on",
    "start the managers that are down; if most of them are lost for good, `overweave "
    "runbook.recover-lost-swarm "
    "--from HOST` goes on with one that is left",
)


def test_lost_manager_quorum_is_reported_as_missing_swarm_leader_error(overlay):
    for name in ("host1", "host2"):
        overlay.site.boxes[name].running = False
        overlay.attachments[int(name[-1])] = None
    *others, last = overlay.faults()
    assert get_finding_fields(last) == (
        "error",
        "swarm.leader",
        "",
        "no manager of the swarm answers",
        *NO_LEADER_IMPACT_AND_FIX,
    )
    assert (last.moment, last.remedies) == (swarm.NODE_GRACE_SECONDS, ())
    assert [(f.finding.check, f.finding.host) for f in others] == [
        ("engines.running", "host1"),
        ("engines.running", "host2"),
    ]


def test_hosts_never_in_swarm_get_deploy_hint_not_recovery_hint(overlay):
    for box in overlay.site.boxes.values():
        box.member = {}
    overlay.site.nodes = {}
    first, *_ = overlay.faults()
    assert (
        get_finding_fields(first)[-1] == "`overweave deploy-overlay` initializes a swarm: no engine is in one"
    )


def test_leaderless_swarm_is_error(overlay):
    overlay.nodes[1] = {"leader": False}
    assert get_finding_fields(get_only_fault(overlay)) == (
        "error",
        "swarm.leader",
        "",
        "the swarm has no leader",
        *NO_LEADER_IMPACT_AND_FIX,
    )


def test_unreachable_manager_is_error(overlay):
    overlay.nodes[2] = {"manager": "unreachable"}
    assert get_finding_fields(get_only_fault(overlay)) == (
        "error",
        "swarm.manager",
        "",
        "manager host2 (10.0.0.12) is unreachable",
        "",
        "does its TCP 2377 answer?",
    )
    assert get_only_fault(overlay).moment == swarm.NODE_GRACE_SECONDS


def test_manager_status_text_is_sanitized_and_truncated(overlay):
    overlay.nodes[2] = {"manager": "un\x1b[31mknown\n" + "x" * 99}
    assert get_only_fault(overlay).finding.seen == (
        "manager host2 (10.0.0.12) is un [31mknown xxxxxxxxxxxxxxxxxxxxxxxxx …"
    )


def test_an_even_number_of_managers_is_a_warning():
    overlay = SwarmOverlay(managers=1)
    overlay.site.nodes |= {"x": {"name": "far", "role": "manager", "address": "10.9.9.9"}}
    (even,) = (fault for fault in overlay.faults() if fault.finding.check != "nodes.strangers")
    assert get_finding_fields(even) == (
        "warning",
        "swarm.managers",
        "",
        "the swarm has 2 managers",
        "they tolerate no more failures than 1, and there is one more that can fail",
        "set an odd number with `swarm: managers:`",
    )


def test_manager_checks_include_nodes_outside_inventory(overlay):
    overlay.site.nodes |= {"x": {"name": "far", "role": "manager", "address": "10.9.9.9", "gone": 1}}
    assert overlay.told() == [
        ("swarm.manager", "", "manager far (10.9.9.9) is unreachable"),
        ("swarm.managers", "", "the swarm has 4 managers"),
    ]


@pytest.mark.parametrize("state", ["down", "unknown", "disconnected"])
def test_unready_node_with_running_engine_is_error(state):
    overlay = SwarmOverlay(managers=1)
    overlay.nodes[3] = {"state": state}
    assert get_finding_fields(get_only_fault(overlay)) == (
        "error",
        "swarm.node",
        "host3",
        f"its node is {state}, as the managers see it",
        "its engine does not learn of networks, nor of containers on other hosts",
        "see `journalctl -u docker` on it: does TCP 2377 of a manager answer?",
    )
    assert get_only_fault(overlay).moment == swarm.NODE_GRACE_SECONDS


def test_node_state_text_is_sanitized_and_truncated(overlay):
    overlay.nodes[3] = {"state": "x" * 99, "availability": "y\n" * 99}
    assert [seen for _, _, seen in overlay.told()] == [
        f"its node is {'x' * 38} …, as the managers see it",
        f"its node is set to {'y ' * 19} …",
    ]


def test_engine_that_left_swarm_is_reported_once():
    overlay = SwarmOverlay(managers=1)
    box = overlay.site.boxes["host3"]
    box.containers.clear()
    overlay.attachments[3] = ()
    overlay.site._leave(box)
    (ours,) = overlay.faults()
    assert get_finding_fields(ours)[:4] == ("error", "swarm.node", "host3", "the engine has left the swarm")
    assert ours.finding.fix.startswith("`overweave repair`")
    assert ours.moment == FAULT_GRACE_SECONDS


def test_engine_in_other_swarm_is_reported_as_non_member(overlay):
    overlay.site.boxes["host3"].member = {"state": "active", "node": "other", "address": vtep(3)}
    assert overlay.told() == [("swarm.node", "host3", "the engine is not a node of the swarm")]


def test_undeployed_hosts_are_reported_as_in_no_swarm():
    site = Site(inventory_of(2, backend="swarm", store={}))
    overlay = SwarmOverlay()
    overlay.site = site
    assert overlay.told() == [
        ("swarm.leader", "", "no manager of the swarm answers"),
        ("engines.store", "host1", "the running engine is in no swarm"),
        ("engines.store", "host2", "the running engine is in no swarm"),
    ]


def test_host_with_stopped_engine_is_not_reported_as_foreign_node():
    """Nobody is told to remove the node of a host that is to come back."""
    overlay = SwarmOverlay(managers=1)
    overlay.site.boxes["host3"].running = False
    overlay.attachments[3] = None
    assert overlay.told() == [("engines.running", "host3", "the engine is down: the engine does not answer")]


def test_node_missing_from_inventory_is_warning(overlay):
    overlay.site.nodes["x" * 25] = {"name": "far", "role": "worker", "address": "10.9.9.9"}
    assert get_finding_fields(get_only_fault(overlay))[:4] == (
        "warning",
        "nodes.strangers",
        "",
        "far (10.9.9.9, worker) is in the swarm and not in the inventory",
    )


def test_down_node_outside_inventory_is_only_noted(overlay):
    overlay.site.nodes |= {
        "y" * 25: {"name": "gone", "role": "worker", "address": "10.9.9.8", "gone": 1},
    }
    assert get_finding_fields(get_only_fault(overlay)) == (
        "note",
        "swarm.others",
        "",
        "node gone (10.9.9.8), which is none of these hosts, is down",
        "",
        "`docker node rm yyyyyyyyyyyy` if it is gone for good",
    )


GOSSIP_FIX = (
    "`overweave validate-overlay` tests the path between them. If that is open, and this lasts for more "
    "than a "
    f"minute: `{RESTART_COMMAND}` on host1"
)


def test_missing_gossip_peer_is_error(overlay):
    overlay.peers[1] = {NETWORK: frozenset({vtep(1)})}
    assert get_finding_fields(get_only_fault(overlay)) == (
        "error",
        "swarm.gossip",
        "host1",
        "the engine does not see host2, host3 in the gossip of overweave",
        "containers that start while it is split can't reach each other",
        GOSSIP_FIX,
    )
    assert get_only_fault(overlay).moment == swarm.NODE_GRACE_SECONDS


def test_gossip_partition_is_reported_from_both_sides(overlay):
    overlay.peers[3] = {NETWORK: frozenset({vtep(3)})}
    for n in (1, 2):
        overlay.peers[n] = {NETWORK: frozenset({vtep(1), vtep(2)})}
    assert overlay.told() == [
        ("swarm.gossip", "host1", "the engine does not see host3 in the gossip of overweave"),
        ("swarm.gossip", "host2", "the engine does not see host3 in the gossip of overweave"),
        ("swarm.gossip", "host3", "the engine does not see host1, host2 in the gossip of overweave"),
    ]
    assert {fault.finding.fix.split()[-1] for fault in overlay.faults()} == {"host3"}, "one engine restarts"


def test_engine_that_forgot_itself_after_a_quick_restart_is_not_restarted(overlay):
    overlay.peers[3] = {NETWORK: frozenset({vtep(1), vtep(2), "unknown"})}
    fault = get_only_fault(overlay)
    assert (get_finding_fields(fault)[:3], fault.remedies) == (("note", "swarm.gossip", "host3"), ())


@pytest.mark.parametrize(
    ("own_entry", "seen_by_host1"), [(set(), {vtep(3)}), ({"unknown"}, set())], ids=["by itself", "by others"]
)
def test_engine_that_was_dropped_from_a_network_is_restarted(overlay, own_entry, seen_by_host1):
    overlay.peers[1] = {NETWORK: frozenset({vtep(1), vtep(2), *seen_by_host1})}
    overlay.peers[3] = {NETWORK: frozenset({vtep(1), vtep(2), *own_entry})}
    fault = get_only_fault(overlay)
    assert get_finding_fields(fault)[:3] == ("error", "swarm.gossip", "host3")
    assert [str(step) for step in fault.remedies] == ["restart the engine"]


def test_only_hosts_with_containers_are_expected_gossip_peers(overlay):
    detach_host3_containers(overlay)
    for n in (1, 2):
        overlay.peers[n] = {NETWORK: frozenset({vtep(1), vtep(2)})}
    overlay.peers[3] = {}
    assert overlay.told() == []


def list_certificate_findings(overlay, days_left, *, running=True):
    """Return the findings for host2's 90-day node certificate when ``days_left`` days remain."""
    live = overlay.live()
    host_facts = live.facts.hosts["host2"]
    engine = replace(host_facts.engine, running=running)
    certificate = NodeCertificate(NOW, NOW + timedelta(days=90), NOW + timedelta(days=90 - days_left))
    hosts = live.facts.hosts | {"host2": replace(host_facts, engine=engine, node_certificate=certificate)}
    live = replace(live, facts=replace(live.facts, hosts=hosts))
    return [get_finding_fields(fault) for fault in swarm.check_node_certificates(live, None)]


def test_unrenewed_node_certificate_warns_before_expiry(overlay):
    assert list_certificate_findings(overlay, 19) == []
    seen = "its certificate as a node of the swarm expires on 2026-04-01, and its engine has not renewed it"
    matters = "from then on its engine can't be in the swarm (moby#42660)"
    start = "start it before that day: `systemctl start docker`"
    reach = (
        "does it reach TCP 2377 of the managers, and does the swarm have a leader? `overweave "
        "rotate-certificates` "
        "renews all of them"
    )
    for running, fix in ((True, reach), (False, start)):
        (told,) = list_certificate_findings(overlay, 17, running=running)
        assert told == ("warning", "swarm.certificate", "host2", seen, matters, fix)


def test_expired_certificate_of_a_working_node_is_an_error_until_it_is_renewed(overlay):
    assert list_certificate_findings(overlay, 0) == [
        (
            "error",
            "swarm.certificate",
            "host2",
            "its certificate as a node of the swarm expired on 2026-04-01",
            "its engine can't be in the swarm any more (moby#42660)",
            "wait until its engine has renewed it; `journalctl -u docker` there says why if it does not",
        )
    ]


def test_gossip_check_skips_engine_without_peer_data(overlay):
    overlay.peers[1] = {}
    assert overlay.told() == []


def test_engine_without_address_is_not_expected_in_gossip(overlay):
    overlay.site.boxes["host3"].member |= {"address": ""}
    assert "swarm.gossip" not in {check for check, _, _ in overlay.told()}


def test_wrong_fdb_entry_in_swarm_is_reported_and_repaired(overlay):
    overlay.change(1, forwarding=(make_fdb_entry(2, vtep=vtep(3)), make_fdb_entry(3)))
    assert overlay.told() == [
        (
            "rows.vtep",
            "host1",
            "the FDB entry for app-host2 on host2 (10.211.0.3 on overweave) leads to 10.0.0.13, "
            "not to 10.0.0.12",
        )
    ]
    (step,) = make_repair_plan(overlay).steps
    assert isinstance(step, RepairFdb)
    assert (step.namespace, step.write) == (SWARM_NAMESPACE, (FdbRepair(address(2), mac(2), vtep(2)),))


def test_load_balancer_endpoints_are_not_stale(overlay):
    """Their endpoints are the engine's own: no container shows them."""
    overlay.balancers = (
        EndpointRecord("b" * 64, "overweave-endpoint", NETWORK, "10.211.0.40", "02:42:0a:d3:00:28", vtep(1)),
    )
    overlay.inspected[1] = frozenset({"b" * 64})
    assert overlay.told() == []


def test_duplicate_container_ip_in_swarm_is_repaired_by_just_reconnecting_one_container(overlay):
    overlay.attachments[3] = (make_swarm_attachment(3, address=address(2), mac=mac(3), fixed=False),)
    overlay.spaces = {
        n: {SWARM_NAMESPACE: replace(make_swarm_namespace(n), neighbours=(), forwarding=())}
        for n in (1, 2, 3)
    }
    assert overlay.told() == [
        (
            "endpoints.duplicate",
            "",
            "10.211.0.3 on overweave is the address of app-host2 on host2 and app-host3 on host3",
        ),
        (
            "endpoints.unassigned",
            "host3",
            "container app-host3 has 10.211.0.3 on overweave, which the swarm did not assign to it",
        ),
    ]
    (step,) = make_repair_plan(overlay).steps
    assert isinstance(step, RejoinNetwork)
    assert (step.host, step.container, step.keep) == ("host3", "app-host3", None)


def test_address_that_the_swarm_did_not_assign_is_replaced_before_it_conflicts(overlay):
    overlay.attachments[3] = (make_swarm_attachment(3, fixed=False),)
    assert get_finding_fields(get_only_fault(overlay))[:4] == (
        "warning",
        "endpoints.unassigned",
        "host3",
        "container app-host3 has 10.211.0.4 on overweave, which the swarm did not assign to it",
    )
    (step,) = make_repair_plan(overlay).steps
    assert (type(step), step.host, step.container) == (RejoinNetwork, "host3", "app-host3")


def test_container_without_ip_is_not_reported_as_using_the_gateway_address(overlay):
    """Engines don't tell a swarm's gateways: nobody knows whose address that is."""
    overlay.attachments[1] = (
        make_swarm_attachment(1),
        make_swarm_attachment(9, container="new", address="", mac=""),
    )
    assert "endpoints.gateway" not in {check for check, _, _ in overlay.told()}


def test_repair_unlocks_manager_with_key_from_another_manager(overlay):
    overlay.site.boxes["host1"].member["state"] = "locked"
    (fault,) = (f for f in overlay.faults() if f.finding.severity is Severity.ERROR)
    assert get_finding_fields(fault)[:3] == ("error", "swarm.locked", "host1")
    assert fault.finding.fix == "`overweave repair` unlocks it with the key that another manager knows"
    plan = plan_repair(overlay.live(), (fault,))
    assert [(s.title, str(s.steps[0])) for s in plan.stages] == [
        ("locked managers", "unlock its manager with the key from host2")
    ]


def test_all_managers_locked_requires_saved_unlock_key(overlay):
    for name in overlay.site.boxes:
        overlay.site.boxes[name].member = {"state": "locked"}
    locked, leader = [f for f in overlay.faults() if f.finding.host in ("", "host2")]
    assert get_finding_fields(locked) == (
        "error",
        "swarm.locked",
        "host2",
        "its manager is locked: it has waited for the swarm's unlock key since its engine started",
        "it takes no part in the swarm, and no container on the swarm's networks starts there",
        "`overweave unlock-swarm --key FILE` with the key that was kept; or name one that is not locked",
    )
    assert get_finding_fields(leader)[1:4] == ("swarm.leader", "", "no manager of the swarm answers")
    assert leader.finding.fix == "unlock its managers"


def test_leftover_vxlan_device_is_matched_by_vni_and_port(overlay):
    left = make_link("vx-001001-aaaaa", "vxlan", vni=VNI, port=DEVICE.port)
    overlay.hosts[2] = Namespace("host", 500, (left,), (), (), ())
    assert overlay.told() == [
        ("vxlan.left", "host2", f"vxlan device vx-001001-aaaaa has VNI {VNI} of network overweave")
    ]
    overlay.site.boxes["host1"].member["port"] = 4790
    assert overlay.told() == [], "another port does not stand in the way of that one"
    overlay.hosts[2] = Namespace("host", 500, (replace(left, port=4790),), (), (), ())
    assert [check for check, _, _ in overlay.told()] == ["vxlan.left"]


def test_swarm_namespace_without_containers_is_not_leftover(overlay):
    detach_host3_containers(overlay)
    overlay.change(3, links=(make_link("br0", "bridge"), DEVICE))
    assert overlay.told() == []


@pytest.mark.parametrize(
    ("changes", "seen"),
    [
        ({"boot_failed": True}, "overweave-boot.service gave up"),
        ({"boot_enabled": False}, "overweave-boot.service is not enabled"),
    ],
)
def test_broken_boot_unit_is_reported_only_on_deployed_swarm_host(overlay, changes, seen):
    for key, value in changes.items():
        setattr(overlay.site.boxes["host2"], key, value)
    assert overlay.told() == [("boot.unit", "host2", seen)]
    overlay.site.boxes["host2"].before = None
    assert overlay.told() == [], "it is none of a deployment's hosts"


def test_health_check_after_swarm_engine_restart_skips_cluster_store_checks(overlay):
    overlay.site.boxes["host3"].stray_threads = 1
    (fault,) = overlay.faults()
    assert fault.finding.check == "engines.threads"
    restart, gate = make_repair_plan(overlay).steps
    assert isinstance(restart, RestartEngine)
    assert isinstance(gate, PassGate)
    assert (gate.hosts, gate.nodes, gate.gossip, gate.started) == (("host3",), {}, {}, True)


def test_faults_are_sorted_most_severe_first(overlay):
    overlay.nodes |= {2: {"manager": "unknown"}}
    overlay.site.nodes |= {"x": {"name": "far", "role": "manager", "address": "10.9.9.9"}}
    overlay.site.nodes |= {"y": {"name": "old", "role": "worker", "gone": True}}
    assert [fault.finding.severity for fault in overlay.faults()] == [
        Severity.ERROR,
        Severity.WARNING,
        Severity.WARNING,
        Severity.NOTE,
    ]
