"""A swarm's nodes as they are used: closed, astray, full, and what preflight would say of them."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.unit.overlay.doctor.overlay import Overlay, address, vtep
from tests.unit.overlay.doctor.swarmed import NETWORK, SwarmOverlay, joined
from tests.unit.overlay.preflight.test_machines import CLEAN, firewall

from overweave.backends.swarm.preflight.swarm_nodes import CLOSED
from overweave.overlay.doctor.checks import faults
from overweave.remote.facts.store.records import Endpoint
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.facts.swarm.contents import Assigned

NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def overlay():
    return SwarmOverlay()


def words(found):
    return [(str(f.finding.severity), f.finding.check, f.finding.host, f.finding.seen) for f in found]


@pytest.mark.parametrize("word", ["drain", "pause"])
def test_a_node_where_no_container_can_join_is_an_error(overlay, word):
    overlay.nodes[3] = {"availability": word}
    (fault,) = overlay.faults()
    assert words([fault]) == [("error", "swarm.availability", "host3", f"its node is set to {word}")]
    assert fault.finding.matters == CLOSED
    assert fault.finding.fix == "`docker node update --availability active host3` on host1"


def test_a_swarm_without_its_ingress_network(overlay):
    del overlay.site.shared["ingress"]
    assert words(overlay.faults()) == [
        ("error", "swarm.ingress", "", "the swarm has no ingress network"),
    ]


def test_a_node_whose_managers_have_other_addresses_now(overlay):
    overlay.nodes[3] = {"state": "down"}
    overlay.site.boxes["host3"].member |= {"remotes": ("10.9.9.9:2377",)}
    (fault,) = overlay.faults()
    assert fault.finding.seen == "it looks for the swarm's managers at 10.9.9.9, where none is"
    overlay.site.boxes["host3"].member |= {"remotes": ("10.9.9.9:2377", f"{vtep(1)}:2377")}
    assert overlay.told() == [("swarm.node", "host3", "its node is down, as the managers see it")]


def test_engines_gossip_where_they_joined_and_not_where_they_take_vxlan(overlay):
    live = overlay.live()
    its = live.facts.hosts["host2"]
    own = NodeCertificate(NOW, NOW + timedelta(days=90), NOW, data_path="10.7.7.7")
    hosts = live.facts.hosts | {"host2": replace(its, node_certificate=own)}
    live = replace(live, facts=replace(live.facts, hosts=hosts))
    assert live.vteps["host2"] == "10.7.7.7"
    assert "swarm.gossip" not in {its[1] for its in words(faults(live))}


def test_an_engine_that_would_not_start_again(overlay):
    overlay.site.boxes["host2"].daemon_json = {"live-restore": True}
    (fault,) = overlay.faults()
    assert words([fault])[0][1:3] == ("swarm.live-restore", "host2")
    assert fault.finding.matters == "the engine does not start again"


def test_an_address_that_a_host_no_longer_has(overlay):
    overlay.site.boxes["host2"].interfaces = {"eth0": [1500, "10.0.0.99/24"]}
    overlay.site.boxes["host2"].reached_at = "10.0.0.99"
    assert ("swarm.address", "host2") in {(check, host) for check, host, _ in overlay.told()}


def test_a_host_that_is_down_is_known_by_its_certificate_where_names_are_equal(overlay):
    """Else the node of somebody else's host, which has its name, is taken for it."""
    overlay.site.boxes["host3"].running = False
    overlay.attachments[3] = None
    node = overlay.site.boxes["host3"].member["node"]
    overlay.site.nodes |= {"x": {"name": "host3", "role": "worker", "address": "10.9.9.9", "gone": True}}
    live = overlay.live()
    its = live.facts.hosts["host3"]
    own = NodeCertificate(NOW, NOW + timedelta(days=90), NOW, node)
    hosts = live.facts.hosts | {"host3": replace(its, node_certificate=own)}
    found = faults(replace(live, facts=replace(live.facts, hosts=hosts)))
    assert [f.finding.seen for f in found if f.finding.check == "swarm.others"] == [
        "node host3 (10.9.9.9), which is none of these hosts, is down"
    ]


@pytest.mark.parametrize("overlay", [SwarmOverlay(), Overlay()], ids=["swarm", "store"])
def test_a_rule_that_drops_the_overlays_packets_is_told_without_a_packet(overlay):
    live = overlay.live()
    drops = firewall("-A INPUT -p udp -m udp --dport 4789 -j DROP")
    machines = {name: drops if name == "host2" else CLEAN for name in live.hosts}
    for seen, expected in (
        (machines, [("error", "firewall.input", "host2")]),
        (dict.fromkeys(live.hosts, CLEAN), []),
    ):
        its = replace(live, facts=replace(live.facts, machines=seen))
        assert [told[:3] for told in words(faults(its))] == expected


# --- a subnet that fills up


def filled(overlay, count):
    """A network of 16 addresses, of which so many are in use: three of them nobody can have."""
    overlay.site.shared["overweave"][2] = ["10.211.0.0/28"]
    overlay.site.wanted = overlay.site.wanted | {"network": {"subnet": "10.211.0.0/28"}}
    overlay.balancers = tuple(
        Endpoint(f"lb{n}", "overweave-endpoint", NETWORK, f"10.211.0.{n + 4}", "", vtep(n)) for n in (1, 2, 3)
    )
    live = overlay.live()
    services = frozenset(f"10.211.0.{n + 8}" for n in range(count - 9))
    found = faults(replace(live, assigned={NETWORK: Assigned(services | {address(1), "nonsense"})}))
    return [its[::3] for its in words(found) if its[1] == "addresses.use"]


@pytest.mark.parametrize(
    ("count", "told"),
    [
        (12, []),
        (13, [("warning", "13 of 16 addresses of 10.211.0.0/28 (overweave) are in use")]),
        (16, [("error", "all 16 addresses of 10.211.0.0/28 (overweave) are in use")]),
    ],
)
def test_load_balancers_and_services_take_addresses_too(overlay, count, told):
    assert joined(1).address == address(1)
    assert filled(overlay, count) == told


def test_nodes_that_were_not_named_and_the_ingress_network_count(overlay):
    overlay.site.shared["overweave"][2] = ["10.211.0.0/28"]
    tasks = frozenset(f"10.240.0.{number}" for number in range(10, 210))
    assigned = {NETWORK: Assigned(nodes=frozenset("abcdefgh")), "id of ingress": Assigned(tasks)}
    assert {fault.finding.seen for fault in faults(replace(overlay.live(), assigned=assigned))} == {
        "14 of 16 addresses of 10.211.0.0/28 (overweave) are in use",
        "206 of 256 addresses of 10.240.0.0/24 (ingress) are in use",
    }


def test_an_ingress_network_on_the_hosts_own_is_found(overlay):
    overlay.site.shared["ingress"][2] = ["10.0.0.0/24"]
    assert [check for check, *_ in overlay.told()] == ["covered.by-ingress"]
