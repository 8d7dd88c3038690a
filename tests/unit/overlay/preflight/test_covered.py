"""What Docker's own networks cover, with a remedy that names a subnet that is free."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import IN_A_SWARM, deployed

from overweave.backends.swarm.preflight.swarm import pools
from overweave.overlay.preflight.covered import (
    by_bridges,
    by_overlays,
    gateway_bridges,
)
from overweave.remote.facts.interfaces import Route


def told(check, site, facts=None):
    return [(its.host, its.seen) for its in check(facts or site.facts())]


def test_a_fleet_that_was_just_deployed_covers_nothing():
    for site in (deployed(), deployed(inventory_of(3, **IN_A_SWARM))):
        for check in (gateway_bridges, by_bridges, pools):
            assert told(check, site) == []


def test_an_ingress_on_the_hosts_own_network():
    site = deployed(inventory_of(2, **IN_A_SWARM))
    site.shared["ingress"] = ["overlay", "swarm", ["10.0.0.0/24"], {}, False]
    (found,) = by_overlays(site.facts())
    assert found.seen == "the swarm's network ingress has 10.0.0.0/24, and eth0 of host1 is in 10.0.0.0/24"
    assert "docker network create -d overlay --ingress --subnet 10.240.0.0/24 ingress" in found.fix
    site.shared["ingress"] = ["overlay", "swarm", ["10.240.0.0/24"], {}, False]
    assert list(by_overlays(site.facts())) == []


def test_an_overlay_of_somebody_else_on_the_hosts_own_network():
    site = deployed(inventory_of(2, **IN_A_SWARM))
    site.shared |= {
        "ingress": ["overlay", "swarm", [], {}],
        "shop": ["overlay", "swarm", ["10.0.0.0/16"], {}],
    }
    assert told(by_overlays, site) == [
        ("", "the overlay shop has 10.0.0.0/16, and eth0 of host1 is in 10.0.0.0/24")
    ]


def test_a_bridge_on_the_network_that_ssh_comes_from():
    site = deployed()
    site.boxes["host2"].networks |= {"docker_gwbridge": ["172.18.0.0/16"], "web": ["172.19.0.0/16"]}
    site.boxes["host1"].came_from = "172.18.0.5"
    (found,) = by_bridges(site.facts())
    assert (found.host, found.severity) == ("host2", "warning")
    assert found.seen == (
        "the docker network docker_gwbridge has 172.18.0.0/16, and your ssh connection to host1 comes from "
        "172.18.0.5"
    )
    assert "--subnet 192.168.252.0/22 -o com.docker.network.bridge.name=docker_gwbridge" in found.fix


@pytest.mark.parametrize(("peer", "severity"), [("10.30.0.9", "error"), ("10.30.9.9", "warning")])
def test_a_pool_of_the_inventory_that_covers_somebody(peer, severity):
    """Its first /24 is given to ingress at once."""
    site = Site(inventory_of(2, **IN_A_SWARM, swarm={"pool": "10.30.0.0/16"}))
    assert list(pools(site.facts())) == []
    site.boxes["host2"].connected = [peer]
    (found,) = pools(site.facts())
    seen = f"`swarm: pool:` is 10.30.0.0/16, and host2 has a connection with {peer}"
    assert (found.severity, found.seen) == (severity, seen)


def test_no_private_range_is_left():
    """All of them are on links of the host."""
    site = Site(inventory_of(1, **IN_A_SWARM))
    blocks = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "198.18.0.0/15")
    routes = tuple(Route(half, "eth1") for block in blocks for half in IPv4Network(block).subnets())
    facts = site.facts()
    its = facts.hosts["host1"]
    interfaces = replace(its.interfaces, routes=(*its.interfaces.routes, *routes))
    facts = replace(facts, hosts={"host1": replace(its, interfaces=interfaces)})
    (bridge,) = gateway_bridges(facts)
    assert (bridge.host, bridge.severity, bridge.matters) == (
        "host1",
        "error",
        "its engine has no range left for it",
    )
    assert "`docker network create --subnet 10.255.252.0/22 " in bridge.fix
    (pool,) = pools(facts)
    assert "`swarm: {pool: 10.0.0.0/16}`" in pool.fix
