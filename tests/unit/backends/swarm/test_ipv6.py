"""Tests of an existing swarm that a user initialized on host1 at an IPv6 address."""

from dataclasses import replace
from ipaddress import IPv6Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import init_foreign_swarm

from overweave.backends.swarm.deploy import plan_deployment
from overweave.backends.swarm.preflight.swarm_nodes import check_node_addresses
from overweave.checks.preflight.path_quality import check_mtu_fits_ipv6
from overweave.core.model import MTU_OPTION, Tunnel
from overweave.network.planning.network import build_network_spec
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.net.interfaces import Interface
from overweave.remote.facts.swarm.nodes import SwarmMembership
from overweave.remote.steps import JoinSwarm


def make_ipv6_swarm_facts(version="28.5.2", advertise=None):
    site = Site(inventory_of(2, backend="swarm", store={}))
    init_foreign_swarm(site, "host1")
    site.boxes["host1"].member |= {"address": "fd00::1", "remotes": ("[fd00::1]:2377",)}
    facts, hosts = site.facts(), {}
    for number, (name, host) in enumerate(facts.hosts.items(), 1):
        added = Interface("eth6", 1500, (), (IPv6Interface(f"fd00::{number}/64"),))
        interfaces = replace(host.interfaces, all=(*host.interfaces.all, added))
        hosts[name] = replace(host, interfaces=interfaces, engine=replace(host.engine, version=version))
    first, second = facts.fleet.hosts
    fleet = replace(facts.fleet, hosts=(first, replace(second, advertise=advertise)))
    return replace(facts, fleet=fleet, hosts=hosts)


def test_host_joins_ipv6_swarm_at_ipv6_address():
    (step,) = (step for step in plan_deployment(make_ipv6_swarm_facts()).steps if isinstance(step, JoinSwarm))
    assert (step.address, step.data_path, step.remotes) == ("fd00::2", "fd00::2", ("[fd00::1]:2377",))
    assert SwarmMembership(remotes=step.remotes).managers == {"fd00::1": 2377}


def test_overlay_mtu_leaves_room_for_ipv6_header_and_too_large_ingress_mtu_is_reported():
    assert build_network_spec(make_ipv6_swarm_facts())["Options"] == {MTU_OPTION: "1480"}
    (finding,) = check_mtu_fits_ipv6(make_ipv6_swarm_facts())
    assert finding.seen.startswith("containers on ingress have the MTU 1450, which is 20 bytes too much")


@pytest.mark.parametrize(
    ("how", "expected"),
    [
        ({}, []),
        ({"version": "24.0.9"}, [("engine.ipv6", "host1"), ("engine.ipv6", "host2")]),
        ({"advertise": "10.0.0.12"}, [("swarm.family", "host2")]),
    ],
)
def test_old_engines_and_mixed_families_are_refused(how, expected):
    assert [
        (finding.check, finding.host) for finding in check_node_addresses(make_ipv6_swarm_facts(**how))
    ] == expected


def test_encrypted_tunnel_is_refused_on_ipv6_swarm():
    facts = make_ipv6_swarm_facts()
    _, (refusal,) = choose_underlay_addresses(replace(facts, fleet=replace(facts.fleet, tunnel=Tunnel())))
    assert refusal.message.endswith("the encrypted tunnel supports only IPv4")
