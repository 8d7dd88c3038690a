"""How the further networks of a routed fleet get their subnets and blocks."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network

import pytest
from tests.unit.backends.routed.test_slices import (
    deploy_configs,
    list_membership_findings,
    make_routed_facts,
    read_agent_files,
)

from overweave.agent.model.routed_bgp import BgpConfig, Router
from overweave.agent.routed.names import RoutedContainer, encode_containers, parse_containers
from overweave.backends.routed.segments import plan_segments
from overweave.core.declared_networks import Subnet, WantedNetwork

DEPLOYED = deploy_configs({}, 1, 2, 3)


def make_network(name, subnet="", *fixed):
    subnets = (Subnet(IPv4Network(subnet), IPv4Network(subnet)[1]),) if subnet else ()
    return WantedNetwork(name, "overlay", (), subnets, fixed=tuple(map(IPv4Address, fixed)))


def plan(configs, *networks, hosts=(1, 2, 3)):
    return plan_segments(make_routed_facts(configs, *hosts), networks, ahead=False)


def apply(configs, *networks):
    return configs | {s.host: read_agent_files(s.files) for s in plan(configs, *networks).steps}


def test_settings_without_segments_keep_the_released_format():
    assert "segments" not in apply(apply(DEPLOYED, make_network("a")))["host1"].text()


def test_hosts_get_separate_blocks_without_static_addresses():
    specs = plan(DEPLOYED, make_network("a", "172.28.0.0/24", "172.28.0.2", "172.28.0.200")).specs
    assert [spec["IPAM"]["Config"][0]["IPRange"] for spec in specs.values()] == [
        f"172.28.0.{first}/27" for first in (224, 160, 128)
    ]


def test_networks_keep_their_subnets_when_others_come_and_hosts_join():
    first = apply(DEPLOYED, make_network("b"))
    both = apply(first, make_network("a"), make_network("b"))
    old, new = both["host1"].segments
    assert (old,) == first["host1"].segments
    assert not IPv4Network(old.subnet).overlaps(IPv4Network(new.subnet))
    assert plan(both, make_network("a"), make_network("b")).steps == ()
    assert deploy_configs(both, 1, 2, 3, 4)["host4"].segments == (old, new)


@pytest.mark.parametrize(("address", "is_kept"), [("172.28.0.2", True), ("172.28.0.250", False)])
def test_new_static_address_needs_a_new_network_only_inside_a_hosts_block(address, is_kept):
    network = make_network("a", "172.28.0.0/24")
    configs = apply(DEPLOYED, network)
    changed = plan(configs, replace(network, fixed=(IPv4Address(address),)))
    assert (changed.specs == plan(configs, network).specs) == is_kept


@pytest.mark.parametrize(
    ("settings", "subnets", "message"),
    [
        ({"bgp": BgpConfig(65001, (Router("10.0.0.254", 65000),), (), ())}, [""], "with BGP"),
        ({"mode": "direct"}, [""], "with the mode direct"),
        ({}, ["172.28.0.0/29"], "has no free block for host3"),
        ({}, ["172.28.0.0/16", "172.28.5.0/24"], "overlaps 172.28.0.0/16"),
        ({}, ["10.211.200.0/24"], "of network overweave"),
    ],
)
def test_networks_that_cannot_work_are_refused(settings, subnets, message):
    configs = {name: config._replace(**settings) for name, config in DEPLOYED.items()}
    planned = plan(configs, *(make_network(f"n{n}", subnet) for n, subnet in enumerate(subnets)))
    assert (message in planned.refused[0].message, planned.steps) == (True, ())


def test_change_is_refused_unless_all_hosts_are_named():
    assert "host3 would not learn" in plan(DEPLOYED, make_network("a"), hosts=(1, 2)).refused[0].message


def test_new_host_without_a_free_block_is_refused():
    configs = apply(DEPLOYED, make_network("a", "172.28.0.0/28"))
    ((_, _, message),) = list_membership_findings(configs, 1, 2, 3, 4, 5)
    assert message == "network a: 172.28.0.0/28 has no free block for host5"


def test_peer_list_keeps_only_containers_that_fit_a_known_segment():
    config = apply(DEPLOYED, make_network("a", "172.28.0.0/24"))["host1"]
    good = RoutedContainer(("172.28.0.2",), ("db",), segment=1)
    body = encode_containers(
        [good, good._replace(segment=2), good._replace(addresses=("10.211.1.2",))],
        frozenset(),
        None,
        config.segments,
    )
    assert parse_containers(body, config.slices(2), config.segments) == [good]
