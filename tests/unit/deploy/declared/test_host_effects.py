"""A Compose file's subnets and options are checked against every host that gets them."""

from dataclasses import replace
from ipaddress import IPv4Interface, IPv4Network, IPv6Network

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_rulesets import CONFIG, SEGMENTS
from tests.unit.checks.preflight.test_machines import HEALTHY_MACHINE, make_iptables_tables

from overweave.agent.model.routed_config import RoutedMember
from overweave.agent.model.segments import SegmentLedger, SegmentOrigin
from overweave.backends.routed.preflight import check_shared_gateways
from overweave.checks.preflight.addresses import check_engine_address_pools
from overweave.checks.preflight.firewall import find_missing_engine_rules
from overweave.checks.preflight.kernel import check_esp_support
from overweave.core.command import CommandResult
from overweave.core.declared_networks import (
    COMPOSE_LABEL,
    DECLARED_NETWORK_LABEL,
    OVERLAY,
    Subnet,
    WantedNetwork,
)
from overweave.deploy.declared import host_effects
from overweave.deploy.declared.host_effects import Bridge
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.facts.net.interfaces import Interface, Route
from overweave.remote.firewall.rules import Chain, Condition, PacketField, Rule, RuleAction, Table, Tool
from overweave.remote.steps import CreateNetwork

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


@pytest.mark.parametrize(("block", "warns"), [("172.28.0.0/27", True), ("172.28.0.32/27", False)])
def test_host_that_gets_the_block_of_the_gateway_is_warned_of(block, warns):
    step = CreateNetwork("host1", "", NETWORK.name, {"IPAM": {"Config": [{"IPRange": block}]}})
    assert any(host_effects.check_block_gateway(with_subnet("172.28.0.0/24"), step)) == warns


@pytest.mark.parametrize(("condition", "warns"), [("eth0", True), ("docker0", False)])
def test_firewalld_that_does_not_know_dockers_bridge_is_named(condition, warns):
    zone = Rule("", (Condition(PacketField.INTO, names=(condition,)),), RuleAction.ACCEPT)
    chain = Chain("filter_FORWARD", (zone, Rule("reject", (), RuleAction.DROP)), "forward")
    tables = (*make_iptables_tables(), Table(Tool.NFT, "inet", "firewalld", {chain.name: chain}))
    bridge = Interface("docker0", 1500, (IPv4Interface("172.17.0.1/16"),))
    host = replace(HOST, interfaces=replace(HOST.interfaces, all=(bridge,)))
    finding = find_missing_engine_rules(host, Firewall(Tool.IPTABLES_NFT, tables))
    assert bool(finding and "firewalld started after the engine" in finding.seen) == warns


def test_existing_project_overlay_is_checked_against_pools_and_kernel():
    labels = {DECLARED_NETWORK_LABEL: NETWORK.name, COMPOSE_LABEL: "shop"}
    overlay = NetworkFact(
        "1", NETWORK.name, OVERLAY, "global", ("172.18.0.0/24",), {"encrypted": ""}, labels=labels
    )
    host = replace(HOST, engine=replace(HOST.engine, networks=(overlay,)))
    machine = replace(HEALTHY_MACHINE, kernel=replace(HEALTHY_MACHINE.kernel, unencrypted="no esp4"))
    facts = replace(FACTS, hosts={**FACTS.hosts, "host1": host}, machines={"host1": machine})
    assert "overlaps the subnet 172.18.0.0/24" in next(check_engine_address_pools(facts)).seen
    assert NETWORK.name in next(check_esp_support(facts)).matters


def test_overlay_that_is_too_small_for_the_hosts_is_refused():
    (finding,) = host_effects.check_overlay_size(FACTS, with_subnet("172.28.0.0/30"))
    assert (finding.check, finding.severity.value) == ("addresses.room", "error")


def test_added_host_that_gets_the_block_of_a_shared_gateway_is_warned_of():
    ledger = SegmentLedger(origins=(SegmentOrigin(1, gateway="10.77.1.1"),))
    config = CONFIG._replace(segments=SEGMENTS, ledger=ledger)
    for number, warns in ((7, False), (8, True)):
        grown = config._replace(members=(*config.members, RoutedMember(number, "new", "10.0.0.99")))
        assert any(check_shared_gateways(config, grown)) == warns


def test_overlay_with_its_own_subnet_warns_of_the_gateway():
    (finding,) = host_effects.check_overlay_gateway(with_subnet("172.28.0.0/16"))
    assert "don't reach their host at 172.28.0.1" in finding.seen
