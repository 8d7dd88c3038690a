"""Choosing subnets that overlap no address or route known to any host."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.golden.site import Site, inventory_of

from overweave.network.underlay.free_subnets import (
    AddressSpans,
    choose_free_swarm_pool,
    find_free_bridge_subnet,
    find_free_overlay_subnet,
    list_needed_subnets,
)
from overweave.remote.facts.docker.peers import Peers
from overweave.remote.facts.net.interfaces import Interface, Interfaces, Route

PRIVATE_RANGES = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")


def make_facts(address="192.168.7.11/24", routes=(), peers=None, networks=None, **inventory):
    """Return the facts of a fleet with a single host at ``address``."""
    site = Site(inventory_of(1, backend="swarm", store={}, **inventory))
    site.boxes["host1"].networks |= networks or {}
    facts = site.facts()
    host_address = IPv4Interface(address)
    interfaces = Interfaces(
        (Interface("eth0", 1500, (host_address,)), *(Interface(via, 1500, ()) for _, via, _ in routes)),
        (
            Route(host_address.network, "eth0"),
            *(Route(IPv4Network(to), via, gateway) for to, via, gateway in routes),
        ),
    )
    host = replace(facts.hosts["host1"], interfaces=interfaces, peers=peers or Peers())
    return replace(facts, hosts={"host1": host})


def test_swarm_keeps_default_pool_without_overlap():
    assert choose_free_swarm_pool(make_facts()) == ""


@pytest.mark.parametrize(
    ("there", "pool"),
    [
        ({"address": "10.0.0.11/24"}, "10.240.0.0/12"),
        ({"address": "10.250.0.11/24"}, "10.224.0.0/12"),
        ({"peers": Peers(came_from=IPv4Address("10.8.0.6"))}, "10.240.0.0/12"),
        ({"peers": Peers(resolvers=(IPv4Address("10.0.0.2"),))}, "10.240.0.0/12"),
        ({"routes": [("10.128.0.0/9", "eth1", True)]}, "10.112.0.0/12"),
        ({"networks": {"app_default": ["10.255.0.0/24"]}}, "10.224.0.0/12"),
        ({"address": "10.0.0.11/8"}, "100.112.0.0/12"),
        ({"address": "10.0.0.11/24", "swarm": {"pool": "10.30.0.0/16"}}, "10.30.0.0/16"),
    ],
)
def test_swarm_gets_free_pool_when_default_overlaps(there, pool):
    assert choose_free_swarm_pool(make_facts(**there)) == pool


def test_private_range_routed_whole_to_vpn_is_no_conflict_but_new_subnets_avoid_it():
    """VPNs and company networks have such routes, with few hosts behind them."""
    wide = [(block, "tun0", True) for block in PRIVATE_RANGES]
    assert choose_free_swarm_pool(make_facts(routes=wide)) == ""
    assert str(find_free_bridge_subnet(make_facts(routes=wide))) == "100.127.252.0/22"


def test_bridge_subnet_is_taken_from_end_of_a_private_range_that_hosts_do_not_use():
    assert str(find_free_bridge_subnet(make_facts())) == "172.31.252.0/22"
    from_there = Peers(came_from=IPv4Address("172.18.0.5"))
    assert str(find_free_bridge_subnet(make_facts("10.0.0.11/24", peers=from_there))) == "192.168.252.0/22"
    assert str(find_free_bridge_subnet(make_facts(peers=from_there))) == "10.255.252.0/22"


def test_free_overlay_subnet_has_requested_prefix_length():
    assert str(find_free_overlay_subnet(make_facts(), 16)) == "10.255.0.0/16"
    assert str(find_free_overlay_subnet(make_facts(), 24)) == "10.255.255.0/24"


def test_no_subnet_is_free_when_all_ranges_are_on_link():
    blocks = (*PRIVATE_RANGES, "100.64.0.0/10", "198.18.0.0/15")
    halves = [(str(half), "eth1", False) for b in blocks for half in IPv4Network(b).subnets()]
    assert find_free_bridge_subnet(make_facts(routes=halves)) is None


def test_subnets_that_host_must_keep_reaching_exclude_its_own_docker_bridge_networks():
    routes = [("172.19.0.0/16", "br-web", False), ("172.18.0.0/16", "br-0123456789ab", False)]
    peers = Peers(connected=(IPv4Address("172.19.0.4"), IPv4Address("172.20.0.4")))
    facts = make_facts(routes=routes, peers=peers, networks={"web": ["172.19.0.0/16"]})
    assert [(str(one.subnet), one.why) for one in list_needed_subnets(facts)] == [
        ("192.168.7.0/24", "eth0 of host1 is in 192.168.7.0/24"),
        ("172.20.0.4/32", "host1 has a connection with 172.20.0.4"),
    ]


networks = st.builds(
    lambda number, length: IPv4Network((number >> (32 - length) << (32 - length), length)),
    st.integers(0, 2**32 - 1),
    st.integers(8, 32),
)


@given(st.lists(networks, max_size=12), st.sampled_from(PRIVATE_RANGES), st.integers(8, 14))
def test_highest_free_subnet_matches_brute_force_search(used, block, length):
    supernet = IPv4Network(block)
    subnets = list(supernet.subnets(new_prefix=length)) if length >= supernet.prefixlen else []
    expected = next((s for s in reversed(subnets) if not any(s.overlaps(u) for u in used)), None)
    assert AddressSpans(used).find_highest_free(supernet, length) == expected
