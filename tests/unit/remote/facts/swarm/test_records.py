"""Tests how a swarm's overlays are described in the form of a store's records."""

from __future__ import annotations

import functools
from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.swarm.overlay_state import EngineOverlayState, gather_engine_overlay_state
from overweave.core.errors import EngineError
from overweave.core.model import VNIS_OPTION as VNIS
from overweave.core.model import Fleet
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.engine import Engine, NetworkFact, parse_network
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store.records import EndpointRecord, NetworkRecord, SubnetRecord
from overweave.remote.facts.swarm.nodes import SwarmFacts
from overweave.remote.facts.swarm.records import records

OVERLAY = NetworkFact(
    "kp3q", "overweave", "overlay", "swarm", ("10.211.0.0/16",), {VNIS: "4097"}, attachable=True
)
INGRESS = replace(OVERLAY, id="ing", name="ingress", options={VNIS: "4096"}, attachable=False)
STORE_OVERLAY = replace(OVERLAY, id="glob", name="old", scope="global")
BRIDGE = replace(OVERLAY, id="br", name="bridge", driver="bridge", scope="local")
INSPECTED_NETWORK = {
    "Containers": {
        "1f20": {
            "Name": "web",
            "EndpointID": "e1",
            "MacAddress": "02:42:0a:d3:00:02",
            "IPv4Address": "10.211.0.2/16",
        },
        "lb-overweave": {
            "Name": "overweave-endpoint",
            "EndpointID": "e2",
            "MacAddress": "02:42:0a:d3:00:04",
            "IPv4Address": "10.211.0.4/16",
        },
    },
    "Peers": [{"Name": "3b1c", "IP": "10.0.0.11"}, {"Name": "77aa", "IP": "10.0.0.12"}],
}
"""A network with a container and a service, as Docker 20.10.5 describes it, shortened."""


def make_engine_facts(*networks, running=True):
    nothing = frozenset()
    return Engine(running, "20.10.5", True, "", (), nothing, nothing, networks)


class CannedEngine:
    """An engine that returns the given networks by id, and records the requested ids in ``asked``."""

    def __init__(self, **told):
        self.told, self.asked = told, []

    def network(self, name):
        self.asked.append(name)
        if name not in self.told:
            raise EngineError(f"inspecting network {name}: not found", status=404)
        return self.told[name]


def test_overlay_inspection_yields_load_balancer_endpoints_and_peers():
    found = gather_engine_overlay_state(
        CannedEngine(kp3q=INSPECTED_NETWORK), make_engine_facts(OVERLAY), "10.0.0.11"
    )
    service = ("e2", "overweave-endpoint", "kp3q", "10.211.0.4", "02:42:0a:d3:00:04", "10.0.0.11")
    assert found.endpoints == (EndpointRecord(*service),), "containers say their own"
    assert found.peers == {"kp3q": frozenset({"10.0.0.11", "10.0.0.12"})}


def test_only_non_ingress_swarm_overlays_are_inspected():
    reader = CannedEngine(kp3q=INSPECTED_NETWORK)
    gather_engine_overlay_state(
        reader, make_engine_facts(BRIDGE, INGRESS, OVERLAY, STORE_OVERLAY), "10.0.0.11"
    )
    assert reader.asked == ["kp3q"]


@pytest.mark.parametrize(
    "engine_facts", [Absent("Docker is not installed: there is no dockerd"), make_engine_facts()]
)
def test_no_network_is_inspected_when_docker_is_missing_or_has_no_networks(engine_facts):
    reader = CannedEngine()
    assert gather_engine_overlay_state(reader, engine_facts, "") == EngineOverlayState()
    assert reader.asked == []


@pytest.mark.parametrize("told", [{}, {"Containers": None, "Peers": None}, {"Containers": {}, "Peers": []}])
def test_unused_network_has_no_peers(told):
    """A manager also lists networks to which none of its own containers is attached."""
    assert gather_engine_overlay_state(
        CannedEngine(kp3q=told), make_engine_facts(OVERLAY), "10.0.0.11"
    ) == EngineOverlayState((), {"kp3q": frozenset()})


def test_network_removed_after_listing_is_skipped():
    """A worker has a network only while a container is attached to it."""
    assert (
        gather_engine_overlay_state(CannedEngine(), make_engine_facts(OVERLAY), "10.0.0.11")
        == EngineOverlayState()
    )


@pytest.mark.parametrize(
    "told",
    [
        {"Peers": [{"IP": 5}]},
        {"Peers": {}},
        {"Peers": ["x"]},
        {"Containers": [1]},
        {"Containers": {"lb-x": None}},
        {"Containers": {"lb-x": {"EndpointID": 1}}},
    ],
)
def test_malformed_network_response_raises_engine_error(told):
    with pytest.raises(EngineError) as caught:
        gather_engine_overlay_state(CannedEngine(kp3q=told), make_engine_facts(OVERLAY), "10.0.0.11")
    assert str(caught.value).startswith("the engine's answer about network overweave can't be read: ")
    assert caught.value.hint == "please report this with the output of `docker network inspect overweave`"


def test_load_balancer_endpoint_may_have_empty_address():
    raw_endpoint = {"EndpointID": "e2", "Name": "n", "MacAddress": "", "IPv4Address": ""}
    (balancer,) = gather_engine_overlay_state(
        CannedEngine(kp3q={"Containers": {"lb-x": raw_endpoint}}), make_engine_facts(OVERLAY), "10.0.0.11"
    ).endpoints
    assert (balancer.address, balancer.mac) == ("", "")


def deploy_swarm_site(count=2):
    """Return a deployed swarm with one manager, whose network has a VNI."""
    site = make_deployed_site(inventory_of(count, backend="swarm", store={}, swarm={"managers": 1}))
    site.shared["overweave"] = ["overlay", "swarm", ["10.211.0.0/16"], {VNIS: "4097"}]
    return site


def test_swarm_nodes_and_networks_convert_to_same_data_model_as_cluster_store_contents():
    found = records(deploy_swarm_site().facts())
    assert found.nodes == {"10.0.0.11:", "10.0.0.12:"}
    subnet = SubnetRecord(IPv4Network("10.211.0.0/16"), "", 4097)
    network = NetworkRecord("id of overweave", "overweave", (subnet,))
    assert found.networks == {"id of overweave": network}, "the mesh of published ports is none of them"
    assert (found.endpoints, found.pools, found.sizes, found.unreadable) == ((), (), {}, ())


def test_collected_swarm_state_includes_load_balancer_endpoints_passed_in():
    service = EndpointRecord("e2", "n", "id of overweave", "10.211.0.4", "", "10.0.0.11")
    assert records(deploy_swarm_site().facts(), (service,)).endpoints == (service,)


def test_collected_swarm_state_omits_node_that_is_not_ready():
    site = deploy_swarm_site()
    site.boxes["host2"].running = False
    assert records(site.facts()).nodes == {"10.0.0.11:"}


def test_collected_swarm_state_includes_network_listed_only_by_workers():
    facts = deploy_swarm_site().facts()
    host1 = facts.hosts["host1"]
    bare = replace(host1, engine=replace(host1.engine, networks=()))
    hosts = {**facts.hosts, "host1": bare}
    assert list(records(replace(facts, hosts=hosts)).networks) == ["id of overweave"]


def test_collected_swarm_state_is_none_without_responding_manager_or_leader():
    facts = deploy_swarm_site().facts()
    assert records(replace(facts, swarm=None)) is None
    followers = {id_: replace(node, leader=False) for id_, node in facts.swarm.nodes.items()}
    assert records(replace(facts, swarm=SwarmFacts(followers))) is None


@functools.cache
def get_single_host_facts():
    return deploy_swarm_site(1).facts()


def derive_subnets(**changes):
    """Return the subnets in the swarm's records after applying ``changes`` to its overlay."""
    facts = get_single_host_facts()
    host = facts.hosts["host1"]
    changed = replace(host, engine=replace(host.engine, networks=(replace(OVERLAY, **changes),)))
    return records(FleetFacts(Fleet(()), {"host1": changed}, swarm=facts.swarm)).networks["kp3q"].subnets


def test_subnets_are_paired_with_vnis_in_order():
    found = derive_subnets(subnets=("10.1.0.0/24", "10.2.0.0/24"), options={VNIS: "4097,4098"})
    assert [(str(changed.subnet), changed.vni) for changed in found] == [
        ("10.1.0.0/24", 4097),
        ("10.2.0.0/24", 4098),
    ]


def test_ipv6_subnets_are_skipped_when_pairing_vnis():
    found = derive_subnets(subnets=("fd00:1::/64", "10.1.0.0/24"), options={VNIS: "4097"})
    assert [(str(subnet.subnet), subnet.vni) for subnet in found] == [("10.1.0.0/24", 4097)]


@pytest.mark.parametrize(
    ("told", "vnis"),
    [
        (("10.1.0.0/24",), ""),
        (("10.1.0.0/24",), "x"),
        (("10.1.0.0/24",), "²"),
        (("10.1.0.0/99",), "4097"),
        (("x",), "4097"),
        ((), "4097"),
    ],
)
def test_malformed_subnet_or_vni_is_skipped(told, vnis):
    assert derive_subnets(subnets=told, options={VNIS: vnis}) == ()


def test_network_without_vni_option_is_recorded_without_subnets():
    assert derive_subnets(options={}) == ()


@given(st.lists(st.text(max_size=20), max_size=3), st.text(max_size=20))
def test_collecting_swarm_state_never_raises_on_arbitrary_subnet_or_vni_strings(told, vnis):
    assert isinstance(derive_subnets(subnets=tuple(told), options={VNIS: vnis}), tuple)


def test_ingress_network_from_engine_listing_is_not_inspected():
    listed = {
        "Id": "ing",
        "Name": "ingress",
        "Driver": "overlay",
        "Scope": "swarm",
        "Ingress": True,
        "IPAM": {"Config": [{"Subnet": "10.0.0.0/24", "Gateway": "10.0.0.1"}]},
        "Options": {VNIS: "4096"},
    }
    reader = CannedEngine()
    gather_engine_overlay_state(reader, make_engine_facts(parse_network(listed)), "10.0.0.11")
    assert reader.asked == []
