"""The addresses and the MTU that cloud hosts get without an inventory."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from itertools import permutations

import pytest
from tests.golden.site import Site, inventory_of

from overweave.core.model import MTU_OPTION, Access, Host
from overweave.overlay import mtu_probing
from overweave.overlay.addresses import OF_DEFAULT_ROUTE, addresses, choose_addresses
from overweave.overlay.chosen import choices, explanations
from overweave.overlay.network import further_mtu_option, network_spec
from overweave.overlay.path_mtu import assumed
from overweave.overlay.plan import plan_deployment
from overweave.overlay.preflight.paths import paths
from overweave.overlay.tunnel.survey import guesses
from overweave.remote.facts.between.path_mtu import Bottleneck
from overweave.remote.facts.between.paths import HostEnd, PairFacts, Path, Pings
from overweave.remote.facts.interfaces import Interface, Interfaces, Route

NARROW = Bottleneck(1500, "host1", "host2")


def cloud(count=2, own="10.128.{}.2/32", **wanted):
    site = Site(inventory_of(count, **wanted))
    for number, box in enumerate(site.boxes.values(), 1):
        box.reached_at = f"203.0.113.{number}"
        box.interfaces = {"eth0": [9001, own.format(number)]}
        box.address = own.format(number).partition("/")[0]
        box.routes = {"0.0.0.0/0": "eth0"}
    return site


def measured(site, path):
    facts = site.facts()
    ends = {name: HostEnd(own.address) for name, own in addresses(facts)[0].items()}
    return replace(facts, pairs=PairFacts(1500, ends, dict.fromkeys(permutations(ends, 2), path)))


@pytest.mark.parametrize("own", ["10.128.{}.2/32", "10.128.{}.2/24"])
def test_hosts_without_a_shared_subnet_take_their_default_routes(own):
    found = choices(cloud(own=own).facts()).addresses
    assert [(one.address, one.why) for one in found] == [(f"10.128.{n}.2", OF_DEFAULT_ROUTE) for n in (1, 2)]


def test_a_host_may_have_its_address_on_two_interfaces():
    site = cloud()
    site.boxes["host1"].interfaces["eth1"] = site.boxes["host1"].interfaces["eth0"]
    found = addresses(site.facts())[0]["host1"]
    assert (found.address, found.interface) == ("10.128.1.2", "eth0")


def test_a_shared_subnet_goes_before_the_default_route_which_decides_between_two():
    site = cloud()
    for number, box in enumerate(site.boxes.values(), 1):
        box.interfaces["eth1"] = [1500, f"10.1.0.{number}/24"]
    assert addresses(site.facts())[0]["host1"].address == "10.1.0.1"
    for number, box in enumerate(site.boxes.values(), 1):
        box.interfaces["eth2"] = [1500, f"10.2.0.{number}/24"]
    assert len(addresses(site.facts())[1]) == 2
    site.boxes["host1"].routes = {"0.0.0.0/0": "eth2"}
    assert addresses(site.facts())[0]["host1"].address == "10.2.0.1"


@pytest.mark.parametrize(
    ("source", "router", "expected"),
    [("", None, "10.1.0.2"), ("", "10.2.0.1", "10.2.0.2"), ("10.3.0.2", "10.2.0.1", "10.3.0.2")],
)
def test_of_several_addresses_it_is_the_one_that_the_kernel_sends_from(source, router, expected):
    eth0 = Interface("eth0", 1500, tuple(IPv4Interface(f"10.{n}.0.2/24") for n in (1, 2, 3)))
    default = Route(IPv4Network("0.0.0.0/0"), "eth0", True, router and IPv4Address(router), source)
    found, _ = choose_addresses({"a": (Host("a", Access("a")), Interfaces((eth0,), (default,)), "192.0.2.1")})
    assert found["a"].address == expected


def test_hosts_with_the_same_private_address_are_sent_to_the_tunnel():
    first, _ = addresses(cloud(own="192.168.1.2/24").facts())[1]
    assert first.message == "the other hosts can't reach it at 192.168.1.2, which host2 has, too"
    assert "--encrypt" in first.hint


def test_so_are_hosts_whose_private_addresses_do_not_reach_each_other():
    nothing = Pings(30, 0, 0)
    found = list(paths(measured(cloud(), Path({}, nothing, nothing))))
    assert found
    for finding in found:
        assert "don't reach each other at their own addresses" in finding.seen
        assert "--encrypt" in finding.fix


def test_a_new_overlay_takes_the_measured_mtu_and_keeps_it():
    site = cloud()
    facts = replace(site.facts(), bottleneck=replace(NARROW, mtu=1460))
    assert network_spec(facts)["Options"] == {MTU_OPTION: "1460"}
    assert list(explanations(facts)) == [
        "chose host1 10.128.1.2 (eth0), host2 10.128.2.2 (eth0): ssh reaches each at another address, and "
        "this is the source of its default route",
        "chose the MTU 1460, although interfaces have 9001: the path from host1 to host2 passes no more",
    ]
    site.carry_out(plan_deployment(facts))
    later = site.facts()
    assert not plan_deployment(later)
    assert (choices(later).mtu, further_mtu_option(later, "shop")) == (1460, 1460)
    assert list(explanations(later)) == []


def test_a_given_mtu_wins():
    facts = replace(cloud(network={"mtu": 1400}).facts(), bottleneck=NARROW)
    assert network_spec(facts)["Options"] == {MTU_OPTION: "1400"}


def test_only_a_routed_path_that_was_not_measured_counts_as_1500():
    assert assumed(cloud().facts(), ["host1"]) == replace(NARROW, measured=False)
    assert assumed(cloud().facts(), []) is None
    assert assumed(cloud(own="10.128.0.{}/24").facts(), ["host1"]) is None


def test_only_hosts_whose_connections_stall_get_mtu_probing():
    assert not mtu_probing.install(measured(cloud(), Path()))
    facts = measured(cloud(), Path(stalls=True))
    facts = replace(facts, hosts={**facts.hosts, "host1": replace(facts.hosts["host1"], mtu_probing=True)})
    assert [step.host for step in mtu_probing.install(facts).steps] == ["host2"]
    assert [step.host for step in mtu_probing.remove(facts, facts.fleet.names).steps] == ["host1"]


def test_a_host_behind_nat_that_was_not_measured_is_expected_at_its_ssh_address_or_calls():
    site = cloud(3, underlay="wireguard")
    site.boxes["host1"].reached_at = "10.128.1.2"
    assert guesses(site.facts(), {}, ["host2"]) == {
        ("host1", "host2"): "",
        ("host2", "host1"): "10.128.1.2:51820",
        ("host2", "host3"): "203.0.113.3:51820",
        ("host3", "host2"): "203.0.113.2:51820",
    }
