"""The addresses and the MTU that cloud hosts get without an inventory."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from itertools import permutations

import pytest
from tests.golden.site import Site, inventory_of

from overweave.checks.preflight.paths import check_path_reachability
from overweave.checks.preflight.underlay_choices import collect_underlay_choices, explain_underlay_choices
from overweave.core.model import MTU_OPTION, Access, Host
from overweave.deploy.plan import plan_deployment
from overweave.network.planning.network import build_network_spec, choose_extra_network_mtu
from overweave.network.tunnel.survey import guess_unmeasured_endpoints
from overweave.network.underlay.addresses import (
    REASON_DEFAULT_ROUTE,
    choose_addresses,
    choose_advertise_addresses,
)
from overweave.network.underlay.path_mtu import assume_router_bottleneck
from overweave.network.units import mtu_probing
from overweave.remote.facts.between.path_mtu import Bottleneck
from overweave.remote.facts.between.paths import HostEnd, MeasuredPath, PairFacts, Pings
from overweave.remote.facts.net.interfaces import Interface, Interfaces, Route

BOTTLENECK_1500 = Bottleneck(1500, "host1", "host2")


def make_cloud_site(count=2, own="10.128.{}.2/32", **wanted):
    site = Site(inventory_of(count, **wanted))
    for number, box in enumerate(site.boxes.values(), 1):
        box.reached_at = f"203.0.113.{number}"
        box.interfaces = {"eth0": [9001, own.format(number)]}
        box.address = own.format(number).partition("/")[0]
        box.routes = {"0.0.0.0/0": "eth0"}
    return site


def make_measured_facts(site, path):
    """Return the site's facts with ``path`` as the measurement of every pair."""
    facts = site.facts()
    ends = {
        name: HostEnd(advertise.address) for name, advertise in choose_advertise_addresses(facts)[0].items()
    }
    return replace(facts, pairs=PairFacts(1500, ends, dict.fromkeys(permutations(ends, 2), path)))


@pytest.mark.parametrize("own", ["10.128.{}.2/32", "10.128.{}.2/24"])
def test_hosts_without_shared_subnet_advertise_default_route_source(own):
    found = collect_underlay_choices(make_cloud_site(own=own).facts()).addresses
    assert [(one.address, one.why) for one in found] == [
        (f"10.128.{n}.2", REASON_DEFAULT_ROUTE) for n in (1, 2)
    ]


def test_same_address_on_two_interfaces_is_accepted():
    site = make_cloud_site()
    site.boxes["host1"].interfaces["eth1"] = site.boxes["host1"].interfaces["eth0"]
    found = choose_advertise_addresses(site.facts())[0]["host1"]
    assert (found.address, found.interface) == ("10.128.1.2", "eth0")


def test_advertise_address_prefers_subnet_shared_by_all_hosts_then_default_route():
    site = make_cloud_site()
    for number, box in enumerate(site.boxes.values(), 1):
        box.interfaces["eth1"] = [1500, f"10.1.0.{number}/24"]
    assert choose_advertise_addresses(site.facts())[0]["host1"].address == "10.1.0.1"
    for number, box in enumerate(site.boxes.values(), 1):
        box.interfaces["eth2"] = [1500, f"10.2.0.{number}/24"]
    assert [a.address for a in choose_advertise_addresses(site.facts())[0].values()] == [
        "10.1.0.1",
        "10.1.0.2",
    ]
    site.boxes["host1"].routes = {"0.0.0.0/0": "eth2"}
    assert [a.address for a in choose_advertise_addresses(site.facts())[0].values()] == [
        "10.2.0.1",
        "10.2.0.2",
    ]


@pytest.mark.parametrize(
    ("source", "router", "expected"),
    [("", None, "10.1.0.2"), ("", "10.2.0.1", "10.2.0.2"), ("10.3.0.2", "10.2.0.1", "10.3.0.2")],
)
def test_interface_with_several_ips_advertises_source_address_of_default_route(source, router, expected):
    eth0 = Interface("eth0", 1500, tuple(IPv4Interface(f"10.{n}.0.2/24") for n in (1, 2, 3)))
    default = Route(IPv4Network("0.0.0.0/0"), "eth0", True, router and IPv4Address(router), source)
    found, _ = choose_addresses({"a": (Host("a", Access("a")), Interfaces((eth0,), (default,)), "192.0.2.1")})
    assert found["a"].address == expected


def test_hosts_with_same_private_ip_are_refused_with_hint_to_use_encrypted_tunnel():
    first, _ = choose_advertise_addresses(make_cloud_site(own="192.168.1.2/24").facts())[1]
    assert first.message == "the other hosts can't reach it at 192.168.1.2, which host2 has, too"
    assert "--encrypt" in first.hint


def test_hosts_unable_to_reach_each_others_private_ips_get_hint_to_use_encrypted_tunnel():
    nothing = Pings(30, 0, 0)
    found = list(
        check_path_reachability(make_measured_facts(make_cloud_site(), MeasuredPath({}, nothing, nothing)))
    )
    assert found
    for finding in found:
        assert "don't reach each other at their own addresses" in finding.seen
        assert "--encrypt" in finding.fix


def test_new_overlay_adopts_and_keeps_measured_mtu():
    site = make_cloud_site()
    facts = replace(site.facts(), bottleneck=replace(BOTTLENECK_1500, mtu=1460))
    assert build_network_spec(facts)["Options"] == {MTU_OPTION: "1460"}
    assert list(explain_underlay_choices(facts)) == [
        "chose host1 10.128.1.2 (eth0), host2 10.128.2.2 (eth0): ssh reaches each at another address, and "
        "this is the source of its default route",
        "chose the MTU 1460, although interfaces have 9001: the path from host1 to host2 passes no more",
    ]
    site.carry_out(plan_deployment(facts))
    later = site.facts()
    assert not plan_deployment(later)
    assert (collect_underlay_choices(later).mtu, choose_extra_network_mtu(later, "shop")) == (1460, 1460)
    assert list(explain_underlay_choices(later)) == []


def test_inventory_mtu_overrides_measured_mtu():
    facts = replace(make_cloud_site(network={"mtu": 1400}).facts(), bottleneck=BOTTLENECK_1500)
    assert build_network_spec(facts)["Options"] == {MTU_OPTION: "1400"}


def test_mtu_1500_is_assumed_only_for_unmeasured_paths_that_cross_a_router():
    assert assume_router_bottleneck(make_cloud_site().facts(), ["host1"]) == replace(
        BOTTLENECK_1500, measured=False
    )
    assert assume_router_bottleneck(make_cloud_site().facts(), []) is None
    assert assume_router_bottleneck(make_cloud_site(own="10.128.0.{}/24").facts(), ["host1"]) is None


def test_only_hosts_whose_connections_stall_get_mtu_probing():
    assert not mtu_probing.plan_mtu_probing_install(make_measured_facts(make_cloud_site(), MeasuredPath()))
    facts = make_measured_facts(make_cloud_site(), MeasuredPath(stalls=True))
    facts = replace(facts, hosts={**facts.hosts, "host1": replace(facts.hosts["host1"], mtu_probing=True)})
    assert [step.host for step in mtu_probing.plan_mtu_probing_install(facts).steps] == ["host2"]
    assert [step.host for step in mtu_probing.plan_mtu_probing_removal(facts, facts.fleet.names).steps] == [
        "host1"
    ]


def test_unprobed_host_behind_nat_is_contacted_at_ssh_address_only_by_other_nat_hosts():
    site = make_cloud_site(3, underlay="wireguard")
    site.boxes["host1"].reached_at = "10.128.1.2"
    assert guess_unmeasured_endpoints(site.facts(), {}, ["host2"]) == {
        ("host1", "host2"): "",
        ("host2", "host1"): "10.128.1.2:51820",
        ("host2", "host3"): "203.0.113.3:51820",
        ("host3", "host2"): "203.0.113.2:51820",
    }
