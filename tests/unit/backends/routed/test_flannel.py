"""What a routed network takes from flannel, and what it refuses."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of

from overweave.agent.model.routed_config import parse_routed_config
from overweave.backends.routed import flannel
from overweave.backends.routed.deploy import RoutedPlanner, resolve_routed_settings
from overweave.backends.routed.facts.flannel import FlannelFacts, parse_lease
from overweave.backends.routed.facts.routed import RoutedFacts
from overweave.core.model import Network, RoutedSettings, Tunnel
from overweave.remote.facts.net.interfaces import Route

SITE = Site(inventory_of(3)).facts()


def make_subnet_env(subnet="10.5.7.1/24", whole="10.5.0.0/16", mtu=1450):
    return f"FLANNEL_NETWORK={whole}\nFLANNEL_SUBNET={subnet}\nFLANNEL_MTU={mtu}\nFLANNEL_IPMASQ=false\n"


def make_flannel_facts(*args, **kwargs):
    return FlannelFacts(True, True, parse_lease(make_subnet_env(*args, **kwargs)))


DEFAULT_LEASES = {
    "host1": make_flannel_facts("10.5.90.1/24"),
    "host2": make_flannel_facts("10.5.0.1/24"),
    "host3": make_flannel_facts(mtu=1400),
}


def make_facts(flannels=DEFAULT_LEASES, configs=None, **wanted):
    hosts = {}
    for name, flannel_facts in flannels.items():
        config = (configs or {}).get(name)
        hosts[name] = replace(
            SITE.hosts[name],
            parts={FlannelFacts: flannel_facts, RoutedFacts: RoutedFacts(bool(config), config=config)},
        )
    fleet = replace(SITE.fleet.only(hosts), backend="routed", **{"network": Network()} | wanted)
    resolved = resolve_routed_settings(fleet, hosts)
    assert resolve_routed_settings(resolved, hosts) == resolved
    return replace(SITE, fleet=resolved, hosts=hosts)


def plan_configs(*args, **wanted):
    plan = RoutedPlanner(make_facts(*args, **wanted))
    return {name: parse_routed_config(plan.build_host_config(name).text()) for name in plan.fleet.names}


def run_check(check, facts):
    return [(finding.host, finding.seen) for finding in check(facts)]


def test_network_adopts_flannel_range_subnets_and_smallest_mtu():
    assert run_check(flannel.check_preconditions, make_facts()) == []
    configs = plan_configs().values()
    assert {(config.mode, config.subnet, config.mtu) for config in configs} == {
        ("flannel", "10.5.0.0/16", 1400)
    }
    assert [config.guarded_ranges for config in configs] == [
        ("10.5.90.0/24",),
        ("10.5.0.0/24",),
        ("10.5.7.0/24",),
    ]


def test_flannel_is_not_adopted_if_stopped_or_if_vxlan_mode_is_configured_or_deployed():
    vxlan_configs = plan_configs(routed=RoutedSettings(mode="vxlan"))
    assert (vxlan_configs["host1"].mode, vxlan_configs["host1"].subnet) == ("vxlan", "10.211.0.0/16")
    assert plan_configs(DEFAULT_LEASES, vxlan_configs) == vxlan_configs
    assert (
        plan_configs(
            {name: replace(flannel_facts, runs=False) for name, flannel_facts in DEFAULT_LEASES.items()}
        )
        == vxlan_configs
    )


def test_host_keeps_its_subnet_if_flannel_lease_is_missing_but_adopts_a_changed_lease():
    configs = plan_configs()
    assert plan_configs(DEFAULT_LEASES | {"host1": FlannelFacts()}, configs) == configs
    moved = plan_configs(DEFAULT_LEASES | {"host1": make_flannel_facts("10.5.3.1/24")}, configs)["host2"]
    assert [(one.number, one.name) for one in moved.members] == [(0, "host2"), (3, "host1"), (7, "host3")]


def test_ipv6_keys_in_lease_file_are_ignored():
    more = "FLANNEL_IPV6_NETWORK=fd00:5::/56\nFLANNEL_IPV6_SUBNET=fd00:5:0:7::1/64\n"
    assert parse_lease(make_subnet_env() + more).subnet == IPv4Network("10.5.7.0/24")


@pytest.mark.parametrize(
    "text",
    [
        "",
        make_subnet_env()[:40],
        make_subnet_env("10.6.7.1/24"),
        make_subnet_env("$(reboot)"),
        make_subnet_env(whole="10.5.0.0/16,10.6.0.0/16"),
        make_subnet_env(whole="0.0.0.0/0"),
        make_subnet_env("127.0.0.1/24", "127.0.0.0/8"),
        make_subnet_env(mtu=-1),
        make_subnet_env(mtu="9" * 5000),
    ],
)
def test_damaged_lease_file_parses_to_none(text):
    assert parse_lease(text) is None


@pytest.mark.parametrize(
    ("third", "message"),
    [
        (FlannelFacts(), "flanneld has given it no subnet: there is no /run/flannel/subnet.env"),
        (replace(make_flannel_facts(), runs=False), "flanneld does not run"),
        (
            make_flannel_facts("x"),
            "/run/flannel/subnet.env does not have one IPv4 range, a subnet of that, and an MTU",
        ),
        (make_flannel_facts("10.5.90.1/24"), "flannel gives it 10.5.90.0/24, as it does host1"),
        (
            make_flannel_facts("10.6.7.1/24", "10.6.0.0/16"),
            "flannel gives it 10.6.7.0/24 of 10.6.0.0/16, and host1 10.5.90.0/24 of 10.5.0.0/16",
        ),
        (replace(make_flannel_facts(), port=8472), "flannel has no route to the subnet of host1, host2"),
    ],
)
def test_host_with_missing_broken_or_conflicting_flannel_is_refused(third, message):
    assert run_check(flannel.check_preconditions, make_facts(DEFAULT_LEASES | {"host3": third})) == [
        ("host3", message)
    ]


@pytest.mark.parametrize(
    ("wanted", "message"),
    [
        ({"network": Network(subnet=IPv4Network("10.9.0.0/16"))}, "has 10.5.0.0/16, not 10.9.0.0/16"),
        ({"network": Network(ipv6=True)}, "has only IPv4"),
        ({"routed": RoutedSettings(slice=25)}, "has slices of /24"),
        ({"tunnel": Tunnel()}, "can't have Overweave's tunnel"),
    ],
)
def test_option_contradicting_flannel_is_refused(wanted, message):
    assert run_check(flannel.check_preconditions, make_facts(**wanted)) == [
        ("", f"a network on flannel {message}")
    ]


def test_subnet_used_by_kubernetes_is_refused():
    facts = make_facts()
    host = facts.hosts["host3"]
    routes = (*host.interfaces.routes, Route(IPv4Network("10.5.7.0/24"), "cni0"))
    hosts = {**facts.hosts, "host3": replace(host, interfaces=replace(host.interfaces, routes=routes))}
    assert run_check(flannel.check_preconditions, replace(facts, hosts=hosts)) == [
        ("host3", "cni0 uses flannel's subnet 10.5.7.0/24 already")
    ]


def test_doctor_reports_changed_flannel_subnet_and_mtu():
    configs = plan_configs()
    assert run_check(flannel.check_deployed_network, make_facts(DEFAULT_LEASES, configs)) == []
    changed = DEFAULT_LEASES | {
        "host1": make_flannel_facts("10.5.3.1/24"),
        "host3": make_flannel_facts(mtu=1300),
    }
    assert run_check(flannel.check_deployed_network, make_facts(changed, configs)) == [
        ("host1", "flannel gives it 10.5.3.0/24 of 10.5.0.0/16 now, and its containers are in 10.5.90.0/24"),
        ("host3", "flannel's MTU is 1300 now, and its containers have 1400"),
    ]
