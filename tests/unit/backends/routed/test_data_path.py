"""Shared code finds a routed network through its data path, also beside an overlay."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.backends.routed.test_slices import SITE
from tests.unit.traffic.trace.sides import make_side, make_trace_end

from overweave.agent.model.labels import ROUTED_LABEL
from overweave.agent.model.routed_config import DEVICE, RoutedConfig, RoutedMember
from overweave.backends.routed.data_path import DATA_PATH
from overweave.backends.routed.facts.routed import RoutedFacts
from overweave.backends.routed.trace import RoutedCarrier
from overweave.core.errors import Refused
from overweave.core.model import MTU_OPTION, OVERHEAD_LABEL
from overweave.fleet.interface.data_path import Transport
from overweave.fleet.interface.lookup import serves_other_network, with_backend
from overweave.network.planning.network import compute_container_mtu, compute_needed_underlay_mtu
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.traffic.trace.build import identify_shared_network, trace_path
from overweave.traffic.trace.facts import RouteTo
from overweave.traffic.trace.model import HopKind

MEMBERS = (RoutedMember(0, "host1", "10.0.0.1"), RoutedMember(1, "host2", "10.0.0.2"))
CONFIG = RoutedConfig(SITE.fleet.network.name, "10.211.0.0/16", "", 24, "direct", 8472, 1500, 1, MEMBERS)
HOST = replace(SITE.hosts["host1"], parts={RoutedFacts: RoutedFacts(True, config=CONFIG)})


def test_overlay_backend_refuses_the_name_of_a_routed_network():
    with pytest.raises(Refused, match="is routed, and keeps its backend"):
        with_backend(replace(SITE.fleet, backend="swarm"), {"host1": HOST})


def test_host_is_detected_as_having_a_routed_network_other_than_the_named_one():
    assert serves_other_network(HOST, "other")
    assert not serves_other_network(HOST, CONFIG.network)
    assert not serves_other_network(SITE.hosts["host1"], "other")


@pytest.mark.parametrize(("driver", "sizes"), [("bridge", (1400, 1450)), ("overlay", (1350, 1400))])
def test_container_and_underlay_mtu_are_derived_differently_for_routed_and_overlay(driver, sizes):
    labels = {ROUTED_LABEL: CONFIG.subnet, OVERHEAD_LABEL: "50"}
    network = NetworkFact("id", "name", driver, "local", (), {MTU_OPTION: "1400"}, labels=labels)
    assert (compute_container_mtu(network), compute_needed_underlay_mtu(network)) == sizes


def test_encapsulation_settings_come_from_first_host_that_has_a_routed_config():
    assert DATA_PATH.find_transport([SITE.hosts["host2"], HOST], "overweave") == Transport(
        has_vxlan=False, host_device=DEVICE, ranges=(CONFIG.subnet,), signs=frozenset({"routed"})
    )


def test_trace_in_direct_mode_shows_a_plain_route_between_host_subnets_without_vxlan():
    carrier = RoutedCarrier(CONFIG._replace(interface="eth0"))
    routes = {"10.211.0.2": RouteTo("eth0", "10.0.0.2", "10.0.0.1")}
    ends = [make_trace_end(n, make_side(n, carrier=carrier, routes=routes)) for n in (1, 2)]
    network = identify_shared_network(*ends)
    hops = trace_path(*ends, network, known={}).hops
    assert network.driver == "routed"
    assert [hop.kind for hop in hops[4:-4]] == [HopKind.ROUTE, HopKind.UNDERLAY, HopKind.UNDERLAY]
