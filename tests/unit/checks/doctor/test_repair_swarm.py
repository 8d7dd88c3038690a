"""Doctor queries a swarm's engines for what a store's records would hold. The engines here are fakes."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.sessions import OVERLAY_ID, FakeSessionFleet

from overweave.checks.doctor.checks import run_doctor_checks
from overweave.checks.doctor.examine import examine, gather_live_state
from overweave.checks.doctor.plan import plan_repair
from overweave.core.errors import EngineError
from overweave.remote.facts.store.records import EndpointRecord

SWARM = {"backend": "swarm", "store": {}}
SERVICE = {
    "Name": "overweave-endpoint",
    "EndpointID": "e9",
    "MacAddress": "02:42:0a:d3:00:09",
    "IPv4Address": "10.211.0.9/16",
}


@pytest.fixture
def fleet():
    return FakeSessionFleet(3, **SWARM).begin(managers=3)


def make_container_listing(number):
    """A running container on the network, as an engine lists it."""
    endpoint = {
        "NetworkID": OVERLAY_ID,
        "EndpointID": f"e{number}",
        "IPAMConfig": {"IPv4Address": f"10.211.0.{number + 1}"},
        "IPAddress": f"10.211.0.{number + 1}",
        "MacAddress": f"02:42:0a:d3:00:0{number + 1}",
    }
    return {
        "Names": [f"/app{number}"],
        "Image": "busybox:1.36",
        "State": "running",
        "NetworkSettings": {"Networks": {"overweave": endpoint}},
    }


def summarize_faults(checkup):
    return [(fault.finding.check, fault.finding.host, fault.finding.seen) for fault in checkup.faults]


def test_swarm_networks_nodes_and_peers_are_gathered_from_engines(fleet):
    live = gather_live_state(fleet.session())
    assert [network.name for network in live.records.networks.values()] == ["overweave"]
    assert live.records.nodes == {"10.0.0.11:", "10.0.0.12:", "10.0.0.13:"}
    everybody = frozenset({"10.0.0.11", "10.0.0.12", "10.0.0.13"})
    assert [its.peers for its in live.hosts.values()] == [{OVERLAY_ID: everybody}] * 3
    assert live.chosen == live.vteps


def test_load_balancer_endpoint_is_attributed_to_owning_engine(fleet):
    fleet.engines["host2"].overlays["overweave"]["Containers"] = {"lb-overweave": SERVICE}
    live = gather_live_state(fleet.session())
    address, mac = "10.211.0.9", "02:42:0a:d3:00:09"
    assert live.records.endpoints == (
        EndpointRecord("e9", "overweave-endpoint", OVERLAY_ID, address, mac, "10.0.0.12"),
    )
    assert [its.inspected for its in live.hosts.values()] == [frozenset(), frozenset({"e9"}), frozenset()]


def test_down_engine_is_not_queried_for_networks():
    fleet = FakeSessionFleet(3, **SWARM).begin()
    fleet.lose("host3")
    live = gather_live_state(fleet.session())
    assert live.hosts["host3"].attachments is None
    assert live.hosts["host3"].peers == {}
    assert "inspecting network" not in " ".join(fleet.engines["host3"].calls)
    assert live.records.nodes == {"10.0.0.11:", "10.0.0.12:"}


def test_no_swarm_network_or_node_data_is_collected_when_no_manager_responds():
    live = gather_live_state(FakeSessionFleet(2, **SWARM).session())
    assert (live.records, live.facts.swarm) == (None, None)


def test_doctor_finishes_without_waiting_to_recheck_when_swarm_is_healthy(fleet):
    for number, engine in enumerate(fleet.engines.values(), 1):
        engine.there = [make_container_listing(number)]
    checkup, facts = examine(fleet.session())
    assert (summarize_faults(checkup), checkup.healthy) == ([], True)
    assert fleet.clock.pauses == []
    assert ("", "found a problem: checking again whether it lasts") not in fleet.said
    assert not plan_repair(facts, checkup.faults)


def test_namespace_that_is_not_found_is_a_warning_with_the_engines_version(fleet):
    fleet.engines["host2"].there = [make_container_listing(2)]
    live = gather_live_state(fleet.session())
    live = replace(live, hosts={**live.hosts, "host2": replace(live.hosts["host2"], docker={})})
    (found,) = (fault.finding for fault in run_doctor_checks(live))
    assert (found.check, found.severity, found.host) == ("vxlan.unseen", "warning", "host2")
    assert found.seen == "Overweave does not find the namespace of network overweave on Docker 20.10.5+dfsg1"


def test_persistently_missing_gossip_peers_are_reported(fleet):
    for number, engine in enumerate(fleet.engines.values(), 1):
        engine.there = [make_container_listing(number)]
    fleet.engines["host1"].overlays["overweave"] |= {"Peers": [{"Name": "a", "IP": "10.0.0.11"}]}
    checkup, facts = examine(fleet.session())
    assert summarize_faults(checkup) == [
        ("swarm.gossip", "host1", "the engine does not see host2, host3 in the gossip of overweave")
    ]
    assert not checkup.healthy
    assert fleet.clock.now - fleet.clock.started >= 10, "it finds the others by then, if it has just started"
    assert not plan_repair(facts, checkup.faults)


def test_briefly_missing_gossip_peers_are_not_reported(fleet):
    for number, engine in enumerate(fleet.engines.values(), 1):
        engine.there = [make_container_listing(number)]
    network = fleet.engines["host1"].overlays["overweave"]
    peers, network["Peers"] = network["Peers"], []
    session = fleet.session()
    pause = fleet.clock.pause

    def found(seconds):
        pause(seconds)
        network["Peers"] = peers

    fleet.clock.pause = found
    assert summarize_faults(examine(session)[0]) == []


def test_lost_manager_is_reported_unreachable(fleet):
    fleet.lose("host3")
    checkup, _ = examine(fleet.session("host1", "host2"))
    assert summarize_faults(checkup) == [("swarm.manager", "", "manager host3 (10.0.0.13) is unreachable")]


def test_docker_error_while_inspecting_networks_names_the_host(fleet):
    def network(name):
        raise EngineError(f"inspecting network {name}: the engine gave up", status=500)

    fleet.engines["host2"].network = network
    with pytest.raises(EngineError) as caught:
        gather_live_state(fleet.session())
    assert str(caught.value) == (
        f"host2: inspecting network {OVERLAY_ID}: the engine gave up\n"
        "  -> see `journalctl -u docker` on the host"
    )
