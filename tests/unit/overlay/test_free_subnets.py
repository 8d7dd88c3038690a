"""Subnets that cover nothing that any host knows."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.golden.site import Site, inventory_of

from overweave.overlay.free_subnets import Spans, free_bridge_subnet, free_overlay_subnet, known, swarm_pool
from overweave.remote.facts.interfaces import Interface, Interfaces, Route
from overweave.remote.facts.peers import Peers

PRIVATE = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")


def seen(address="192.168.7.11/24", routes=(), peers=None, networks=None, **inventory):
    """A fleet of one host that is at an address, and its facts."""
    site = Site(inventory_of(1, backend="swarm", store={}, **inventory))
    site.boxes["host1"].networks |= networks or {}
    facts = site.facts()
    own = IPv4Interface(address)
    interfaces = Interfaces(
        (Interface("eth0", 1500, (own,)), *(Interface(via, 1500, ()) for _, via, _ in routes)),
        (Route(own.network, "eth0"), *(Route(IPv4Network(to), via, gateway) for to, via, gateway in routes)),
    )
    host = replace(facts.hosts["host1"], interfaces=interfaces, peers=peers or Peers())
    return replace(facts, hosts={"host1": host})


def test_the_engines_pool_is_left_to_them_where_it_is_nobodys():
    assert swarm_pool(seen()) == ""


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
def test_else_a_swarm_gets_one_that_covers_nothing(there, pool):
    assert swarm_pool(seen(**there)) == pool


def test_a_route_to_a_whole_private_range_is_avoided_and_does_not_count_as_taken():
    """VPNs and companies have them, and few hosts behind them."""
    wide = [(block, "tun0", True) for block in PRIVATE]
    assert swarm_pool(seen(routes=wide)) == ""
    assert str(free_bridge_subnet(seen(routes=wide))) == "100.127.252.0/22"


def test_a_bridge_is_as_far_as_possible_from_what_is_known():
    assert str(free_bridge_subnet(seen())) == "172.31.252.0/22"
    from_there = Peers(came_from=IPv4Address("172.18.0.5"))
    assert str(free_bridge_subnet(seen("10.0.0.11/24", peers=from_there))) == "192.168.252.0/22"
    assert str(free_bridge_subnet(seen(peers=from_there))) == "10.255.252.0/22"


def test_an_overlay_gets_one_as_large_as_it_is_to_be():
    assert str(free_overlay_subnet(seen(), 16)) == "10.255.0.0/16"
    assert str(free_overlay_subnet(seen(), 24)) == "10.255.255.0/24"


def test_nothing_is_free_where_all_is_on_a_link():
    blocks = (*PRIVATE, "100.64.0.0/10", "198.18.0.0/15")
    halves = [(str(half), "eth1", False) for b in blocks for half in IPv4Network(b).subnets()]
    assert free_bridge_subnet(seen(routes=halves)) is None


def test_containers_of_a_host_are_not_what_it_has_to_reach():
    routes = [("172.19.0.0/16", "br-web", False), ("172.18.0.0/16", "br-0123456789ab", False)]
    peers = Peers(connected=(IPv4Address("172.19.0.4"), IPv4Address("172.20.0.4")))
    facts = seen(routes=routes, peers=peers, networks={"web": ["172.19.0.0/16"]})
    assert [(str(one.subnet), one.why) for one in known(facts)] == [
        ("192.168.7.0/24", "eth0 of host1 is in 192.168.7.0/24"),
        ("172.20.0.4/32", "host1 has a connection with 172.20.0.4"),
    ]


networks = st.builds(
    lambda number, length: IPv4Network((number >> (32 - length) << (32 - length), length)),
    st.integers(0, 2**32 - 1),
    st.integers(8, 32),
)


@given(st.lists(networks, max_size=12), st.sampled_from(PRIVATE), st.integers(8, 14))
def test_the_highest_free_subnet_is_the_first_that_overlaps_none(used, block, length):
    whole = IPv4Network(block)
    subnets = list(whole.subnets(new_prefix=length)) if length >= whole.prefixlen else []
    expected = next((s for s in reversed(subnets) if not any(s.overlaps(u) for u in used)), None)
    assert Spans(used).highest_free(whole, length) == expected
