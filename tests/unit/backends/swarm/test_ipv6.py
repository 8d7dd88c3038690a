"""A swarm that somebody began on host1 at an IPv6 address."""

from dataclasses import replace
from ipaddress import IPv6Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import begun

from overweave.backends.swarm.deploy import deployment
from overweave.backends.swarm.preflight.swarm_nodes import known_by
from overweave.core.model import MTU_OPTION, Tunnel
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.network import network_spec
from overweave.overlay.preflight.path_quality import room_for_ipv6
from overweave.remote.facts.interfaces import Interface
from overweave.remote.facts.swarm.nodes import SwarmMembership
from overweave.remote.steps import JoinSwarm


def swarm(version="28.5.2", advertise=None):
    site = Site(inventory_of(2, backend="swarm", store={}))
    begun(site, "host1")
    site.boxes["host1"].member |= {"address": "fd00::1", "remotes": ("[fd00::1]:2377",)}
    facts, hosts = site.facts(), {}
    for number, (name, host) in enumerate(facts.hosts.items(), 1):
        added = Interface("eth6", 1500, (), (IPv6Interface(f"fd00::{number}/64"),))
        interfaces = replace(host.interfaces, all=(*host.interfaces.all, added))
        hosts[name] = replace(host, interfaces=interfaces, engine=replace(host.engine, version=version))
    first, second = facts.fleet.hosts
    fleet = replace(facts.fleet, hosts=(first, replace(second, advertise=advertise)))
    return replace(facts, fleet=fleet, hosts=hosts)


def test_a_host_joins_at_its_ipv6_address():
    (step,) = (step for step in deployment(swarm()).steps if isinstance(step, JoinSwarm))
    assert (step.address, step.data_path, step.remotes) == ("fd00::2", "fd00::2", ("[fd00::1]:2377",))
    assert SwarmMembership(remotes=step.remotes).managers == {"fd00::1": 2377}


def test_the_overlay_leaves_room_for_the_longer_header_and_ingress_is_named():
    assert network_spec(swarm())["Options"] == {MTU_OPTION: "1480"}
    (finding,) = room_for_ipv6(swarm())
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
    assert [(finding.check, finding.host) for finding in known_by(swarm(**how))] == expected


def test_the_tunnel_is_refused():
    facts = swarm()
    _, (refusal,) = underlay_addresses(replace(facts, fleet=replace(facts.fleet, tunnel=Tunnel())))
    assert refusal.message.endswith("the encrypted tunnel supports only IPv4")
