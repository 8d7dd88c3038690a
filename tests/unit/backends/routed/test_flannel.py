"""What a routed network takes from flannel, and what it refuses."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of

from overweave.agent.routed_config import parse_config
from overweave.backends.routed import flannel
from overweave.backends.routed.deploy import RoutedPlanner, with_settings
from overweave.core.model import Network, Routed, Tunnel
from overweave.remote.facts.flannel import FlannelFacts, parse_lease
from overweave.remote.facts.interfaces import Route
from overweave.remote.facts.routed import RoutedFacts

SITE = Site(inventory_of(3)).facts()


def file(subnet="10.5.7.1/24", whole="10.5.0.0/16", mtu=1450):
    return f"FLANNEL_NETWORK={whole}\nFLANNEL_SUBNET={subnet}\nFLANNEL_MTU={mtu}\nFLANNEL_IPMASQ=false\n"


def leased(*words, **more):
    return FlannelFacts(True, True, parse_lease(file(*words, **more)))


USUAL = {"host1": leased("10.5.90.1/24"), "host2": leased("10.5.0.1/24"), "host3": leased(mtu=1400)}


def facts_of(flannels=USUAL, configs=None, **wanted):
    hosts = {}
    for name, its in flannels.items():
        config = (configs or {}).get(name)
        hosts[name] = replace(SITE.hosts[name], flannel=its, routed=RoutedFacts(bool(config), config=config))
    fleet = replace(SITE.fleet.only(hosts), backend="routed", **{"network": Network()} | wanted)
    settled = with_settings(fleet, hosts)
    assert with_settings(settled, hosts) == settled
    return replace(SITE, fleet=settled, hosts=hosts)


def deployed(*words, **wanted):
    plan = RoutedPlanner(facts_of(*words, **wanted))
    return {name: parse_config(plan.config(name).text()) for name in plan.fleet.names}


def seen(check, facts):
    return [(finding.host, finding.seen) for finding in check(facts)]


def test_the_network_has_flannels_range_subnets_and_smallest_mtu():
    assert seen(flannel.refusals, facts_of()) == []
    configs = deployed().values()
    assert {(one.mode, one.subnet, one.mtu) for one in configs} == {("flannel", "10.5.0.0/16", 1400)}
    assert [one.guarded for one in configs] == [("10.5.90.0/24",), ("10.5.0.0/24",), ("10.5.7.0/24",)]


def test_a_network_that_exists_or_has_a_mode_stays_apart_and_so_does_one_after_flannel():
    apart = deployed(routed=Routed(mode="vxlan"))
    assert (apart["host1"].mode, apart["host1"].subnet) == ("vxlan", "10.211.0.0/16")
    assert deployed(USUAL, apart) == apart
    assert deployed({name: replace(its, runs=False) for name, its in USUAL.items()}) == apart


def test_a_host_keeps_its_slice_without_the_file_and_follows_a_new_lease():
    configs = deployed()
    assert deployed(USUAL | {"host1": FlannelFacts()}, configs) == configs
    moved = deployed(USUAL | {"host1": leased("10.5.3.1/24")}, configs)["host2"]
    assert [(one.number, one.name) for one in moved.members] == [(0, "host2"), (3, "host1"), (7, "host3")]


def test_the_ipv6_keys_of_a_dual_stack_are_ignored():
    more = "FLANNEL_IPV6_NETWORK=fd00:5::/56\nFLANNEL_IPV6_SUBNET=fd00:5:0:7::1/64\n"
    assert parse_lease(file() + more).subnet == IPv4Network("10.5.7.0/24")


@pytest.mark.parametrize(
    "text",
    [
        "",
        file()[:40],
        file("10.6.7.1/24"),
        file("$(reboot)"),
        file(whole="10.5.0.0/16,10.6.0.0/16"),
        file(whole="0.0.0.0/0"),
        file("127.0.0.1/24", "127.0.0.0/8"),
        file(mtu=-1),
        file(mtu="9" * 5000),
    ],
)
def test_a_damaged_file_is_no_lease(text):
    assert parse_lease(text) is None


@pytest.mark.parametrize(
    ("third", "message"),
    [
        (FlannelFacts(), "flanneld has given it no subnet: there is no /run/flannel/subnet.env"),
        (replace(leased(), runs=False), "flanneld does not run"),
        (leased("x"), "/run/flannel/subnet.env does not have one IPv4 range, a subnet of that, and an MTU"),
        (leased("10.5.90.1/24"), "flannel gives it 10.5.90.0/24, as it does host1"),
        (
            leased("10.6.7.1/24", "10.6.0.0/16"),
            "flannel gives it 10.6.7.0/24 of 10.6.0.0/16, and host1 10.5.90.0/24 of 10.5.0.0/16",
        ),
        (replace(leased(), port=8472), "flannel has no route to the subnet of host1, host2"),
    ],
)
def test_a_host_that_does_not_fit_is_refused(third, message):
    assert seen(flannel.refusals, facts_of(USUAL | {"host3": third})) == [("host3", message)]


@pytest.mark.parametrize(
    ("wanted", "message"),
    [
        ({"network": Network(subnet=IPv4Network("10.9.0.0/16"))}, "has 10.5.0.0/16, not 10.9.0.0/16"),
        ({"network": Network(ipv6=True)}, "has only IPv4"),
        ({"routed": Routed(slice=25)}, "has slices of /24"),
        ({"tunnel": Tunnel()}, "can't have Overweave's tunnel"),
    ],
)
def test_an_option_that_contradicts_flannel_is_refused(wanted, message):
    assert seen(flannel.refusals, facts_of(**wanted)) == [("", f"a network on flannel {message}")]


def test_a_subnet_that_kubernetes_uses_is_refused():
    facts = facts_of()
    host = facts.hosts["host3"]
    routes = (*host.interfaces.routes, Route(IPv4Network("10.5.7.0/24"), "cni0"))
    hosts = {**facts.hosts, "host3": replace(host, interfaces=replace(host.interfaces, routes=routes))}
    assert seen(flannel.refusals, replace(facts, hosts=hosts)) == [
        ("host3", "cni0 uses flannel's subnet 10.5.7.0/24 already")
    ]


def test_doctor_compares_the_leases_with_the_network():
    configs = deployed()
    assert seen(flannel.faults, facts_of(USUAL, configs)) == []
    changed = USUAL | {"host1": leased("10.5.3.1/24"), "host3": leased(mtu=1300)}
    assert seen(flannel.faults, facts_of(changed, configs)) == [
        ("host1", "flannel gives it 10.5.3.0/24 of 10.5.0.0/16 now, and its containers are in 10.5.90.0/24"),
        ("host3", "flannel's MTU is 1300 now, and its containers have 1400"),
    ]
