"""A Compose file's subnets and options are checked against every host that gets them."""

from dataclasses import replace
from ipaddress import IPv4Network, IPv6Network

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.overlay.preflight.test_machines import make_iptables_tables

from overweave.core.command import CommandResult
from overweave.core.declared_networks import OVERLAY, Subnet, WantedNetwork
from overweave.networks.declared import host_effects
from overweave.networks.declared.host_effects import Bridge
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.net.interfaces import Route
from overweave.remote.firewall.rules import Tool

FACTS = Site(inventory_of(2)).facts()
HOST, NETWORK = FACTS.hosts["host1"], WantedNetwork("shop_default", OVERLAY, FACTS.fleet.names)
IPV6_ROUTES = """\
fd00:1::/64 dev eth0 proto ra metric 100
fd00:2::/48 via fe80::1 dev eth0
fd00:3::/64 dev ow-net1 proto kernel
unreachable fd4f:5700::/48 dev lo
default via fe80::1 dev eth0
"""


def with_subnet(text):
    if ":" in text:
        return replace(NETWORK, ipv6=True, subnet6=IPv6Network(text))
    return replace(NETWORK, subnets=(Subnet(IPv4Network(text), IPv4Network(text)[1]),))


def with_option(key, value):
    return replace(NETWORK, options={f"com.docker.network.{key}": value})


@pytest.mark.parametrize(
    ("network", "severities"),
    [
        (with_subnet("172.28.0.0/16"), []),
        (with_subnet("fd00:9::/64"), []),
        (with_subnet("172.100.0.0/16"), ["warning"]),
        (with_subnet("127.0.0.0/24"), ["error"]),
        (with_subnet("169.254.0.0/16"), ["error"]),
        (with_subnet("fe80::/64"), ["error"]),
        (with_option("bridge.gateway_mode_ipv4", "nat"), []),
        (with_option("bridge.gateway_mode_ipv4", "routed"), ["error"]),
        (with_option("bridge.gateway_mode_ipv6", "nat-unprotected"), ["warning"]),
        (with_option("bridge.host_binding_ipv4", "127.0.0.1"), []),
        (with_option("host_ipv4", HOST.reached_at), ["warning"]),
    ],
)
def test_harmful_subnets_and_options_are_reported(network, severities):
    assert [
        finding.severity.value for finding in host_effects.check_bridge_settings(FACTS, network)
    ] == severities


@pytest.mark.parametrize(
    ("subnet", "is_refused"),
    [
        ("fd00:1::/80", True),
        ("fd00:2::/40", True),
        ("fd00:2::/64", False),
        ("fd00:3::/64", False),
        ("172.28.0.0/16", True),
        ("172.29.0.0/16", False),
    ],
)
def test_subnet_may_not_cover_an_ipv6_route_or_that_of_a_vpn(subnet, is_refused):
    question = host_effects.ipv6_routes_question
    routes = question.parse([CommandResult(question.queries[0], 0, IPV6_ROUTES, "")])
    host = replace(HOST, policy_routes=(Route(IPv4Network("172.28.5.0/24"), "tailscale0"),))
    assert (
        any(host_effects.check_covered_routes(host, routes, NETWORK.name, Bridge("ow-net2", (subnet,))))
        == is_refused
    )


@pytest.mark.parametrize(("known", "count"), [("br-+", 1), ("ow-net+", 0), ("wg0", 0)])
def test_user_chain_is_reported_only_if_it_prefers_dockers_bridge_names(known, count):
    rules = f"-A FORWARD -j DOCKER-USER\n-A DOCKER-USER -i {known} -j RETURN\n-A DOCKER-USER -j DROP"
    firewall = Firewall(Tool.IPTABLES_NFT, make_iptables_tables(rules))
    assert len(list(host_effects.check_forward_chains(HOST, firewall, NETWORK, Bridge("ow-net1")))) == count


def test_overlay_with_its_own_subnet_warns_of_the_gateway():
    (finding,) = host_effects.check_overlay_gateway(with_subnet("172.28.0.0/16"))
    assert "don't reach their host at 172.28.0.1" in finding.seen
