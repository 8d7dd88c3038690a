"""Doctor's checks of a running swarm's nodes: availability, addresses, full subnets and preflight
problems."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.unit.checks.doctor.overlay import Overlay, address, vtep
from tests.unit.checks.doctor.swarmed import NETWORK, SwarmOverlay, make_swarm_attachment
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE, machine_with_firewall

from overweave.backends.swarm.preflight.swarm_nodes import UNAVAILABLE_IMPACT
from overweave.checks.doctor.checks import run_doctor_checks
from overweave.remote.facts.store.records import EndpointRecord
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.facts.swarm.contents import AssignedAddresses

NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def overlay():
    return SwarmOverlay()


def summarize_faults(found):
    return [(str(f.finding.severity), f.finding.check, f.finding.host, f.finding.seen) for f in found]


@pytest.mark.parametrize("word", ["drain", "pause"])
def test_drained_or_paused_node_is_error(overlay, word):
    overlay.nodes[3] = {"availability": word}
    (fault,) = overlay.faults()
    assert summarize_faults([fault]) == [
        ("error", "swarm.availability", "host3", f"its node is set to {word}")
    ]
    assert fault.finding.matters == UNAVAILABLE_IMPACT
    assert fault.finding.fix == "`docker node update --availability active host3` on host1"


def test_missing_ingress_network_is_error(overlay):
    del overlay.site.shared["ingress"]
    assert summarize_faults(overlay.faults()) == [
        ("error", "swarm.ingress", "", "the swarm has no ingress network"),
    ]


def test_node_knowing_only_outdated_manager_addresses_is_reported(overlay):
    overlay.nodes[3] = {"state": "down"}
    overlay.site.boxes["host3"].member |= {"remotes": ("10.9.9.9:2377",)}
    (fault,) = overlay.faults()
    assert fault.finding.seen == "it looks for the swarm's managers at 10.9.9.9, where none is"
    overlay.site.boxes["host3"].member |= {"remotes": ("10.9.9.9:2377", f"{vtep(1)}:2377")}
    assert overlay.told() == [("swarm.node", "host3", "its node is down, as the managers see it")]


def test_gossip_check_uses_join_address_not_data_path_address(overlay):
    live = overlay.live()
    its = live.facts.hosts["host2"]
    own = NodeCertificate(NOW, NOW + timedelta(days=90), NOW, data_path="10.7.7.7")
    hosts = live.facts.hosts | {"host2": replace(its, node_certificate=own)}
    live = replace(live, facts=replace(live.facts, hosts=hosts))
    assert live.vteps["host2"] == "10.7.7.7"
    assert "swarm.gossip" not in {its[1] for its in summarize_faults(run_doctor_checks(live))}


def test_live_restore_on_swarm_node_is_reported(overlay):
    overlay.site.boxes["host2"].daemon_json = {"live-restore": True}
    (fault,) = overlay.faults()
    assert summarize_faults([fault])[0][1:3] == ("swarm.live-restore", "host2")
    assert fault.finding.matters == "the engine does not start again"


def test_swarm_address_missing_from_host_is_reported(overlay):
    overlay.site.boxes["host2"].interfaces = {"eth0": [1500, "10.0.0.99/24"]}
    overlay.site.boxes["host2"].reached_at = "10.0.0.99"
    assert ("swarm.address", "host2") in {(check, host) for check, host, _ in overlay.told()}


def test_down_host_is_matched_to_node_by_certificate_when_names_clash(overlay):
    """Otherwise an unrelated node with the same name would be mistaken for this host."""
    overlay.site.boxes["host3"].running = False
    overlay.attachments[3] = None
    node = overlay.site.boxes["host3"].member["node"]
    overlay.site.nodes |= {"x": {"name": "host3", "role": "worker", "address": "10.9.9.9", "gone": True}}
    live = overlay.live()
    its = live.facts.hosts["host3"]
    own = NodeCertificate(NOW, NOW + timedelta(days=90), NOW, node)
    hosts = live.facts.hosts | {"host3": replace(its, node_certificate=own)}
    found = run_doctor_checks(replace(live, facts=replace(live.facts, hosts=hosts)))
    assert [f.finding.seen for f in found if f.finding.check == "swarm.others"] == [
        "node host3 (10.9.9.9), which is none of these hosts, is down"
    ]


@pytest.mark.parametrize("overlay", [SwarmOverlay(), Overlay()], ids=["swarm", "store"])
def test_firewall_rule_dropping_vxlan_is_reported_without_probing(overlay):
    live = overlay.live()
    drops = machine_with_firewall("-A INPUT -p udp -m udp --dport 4789 -j DROP")
    machines = {name: drops if name == "host2" else HEALTHY_MACHINE for name in live.hosts}
    for seen, expected in (
        (machines, [("error", "firewall.input", "host2")]),
        (dict.fromkeys(live.hosts, HEALTHY_MACHINE), []),
    ):
        its = replace(live, facts=replace(live.facts, machines=seen))
        assert [told[:3] for told in summarize_faults(run_doctor_checks(its))] == expected


# --- a subnet that fills up


def find_subnet_usage_findings(overlay, count):
    """Return the usage findings when ``count`` of 16 addresses are in use, three reserved ones included."""
    overlay.site.shared["overweave"][2] = ["10.211.0.0/28"]
    overlay.site.wanted = overlay.site.wanted | {"network": {"subnet": "10.211.0.0/28"}}
    overlay.balancers = tuple(
        EndpointRecord(f"lb{n}", "overweave-endpoint", NETWORK, f"10.211.0.{n + 4}", "", vtep(n))
        for n in (1, 2, 3)
    )
    live = overlay.live()
    services = frozenset(f"10.211.0.{n + 8}" for n in range(count - 9))
    found = run_doctor_checks(
        replace(live, assigned={NETWORK: AssignedAddresses(services | {address(1), "nonsense"})})
    )
    return [its[::3] for its in summarize_faults(found) if its[1] == "addresses.use"]


@pytest.mark.parametrize(
    ("count", "told"),
    [
        (12, []),
        (13, [("warning", "13 of 16 addresses of 10.211.0.0/28 (overweave) are in use")]),
        (16, [("error", "all 16 addresses of 10.211.0.0/28 (overweave) are in use")]),
    ],
)
def test_subnet_usage_counts_load_balancers_and_services(overlay, count, told):
    assert make_swarm_attachment(1).address == address(1)
    assert find_subnet_usage_findings(overlay, count) == told


def test_subnet_usage_includes_swarm_nodes_outside_host_list_and_the_ingress_network(overlay):
    overlay.site.shared["overweave"][2] = ["10.211.0.0/28"]
    tasks = frozenset(f"10.240.0.{number}" for number in range(10, 210))
    assigned = {
        NETWORK: AssignedAddresses(nodes=frozenset("abcdefgh")),
        "id of ingress": AssignedAddresses(tasks),
    }
    assert {
        fault.finding.seen for fault in run_doctor_checks(replace(overlay.live(), assigned=assigned))
    } == {
        "14 of 16 addresses of 10.211.0.0/28 (overweave) are in use",
        "206 of 256 addresses of 10.240.0.0/24 (ingress) are in use",
    }


def test_ingress_subnet_overlapping_underlay_is_reported(overlay):
    overlay.site.shared["ingress"][2] = ["10.0.0.0/24"]
    assert [check for check, *_ in overlay.told()] == ["covered.by-ingress"]
