"""Docker networks that overlap addresses in use, and the fixes that suggest a free subnet."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site

from overweave.backends.swarm.preflight.swarm import check_address_pools
from overweave.checks.preflight.subnet_overlaps import (
    check_bridge_overlaps,
    check_gateway_bridge_subnet,
    check_overlay_overlaps,
)
from overweave.remote.facts.net.interfaces import Route


def run_check(check, site, facts=None):
    return [(finding.host, finding.seen) for finding in check(facts or site.facts())]


def test_fresh_deployment_has_no_subnet_overlaps():
    for site in (make_deployed_site(), make_deployed_site(inventory_of(3, **SWARM_SETTINGS))):
        for check in (check_gateway_bridge_subnet, check_bridge_overlaps, check_address_pools):
            assert run_check(check, site) == []


def test_swarm_ingress_overlapping_host_network_is_reported_and_free_subnet_suggested():
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS))
    site.shared["ingress"] = ["overlay", "swarm", ["10.0.0.0/24"], {}, False]
    (found,) = check_overlay_overlaps(site.facts())
    assert found.seen == "the swarm's network ingress has 10.0.0.0/24, and eth0 of host1 is in 10.0.0.0/24"
    assert "docker network create -d overlay --ingress --subnet 10.240.0.0/24 ingress" in found.fix
    site.shared["ingress"] = ["overlay", "swarm", ["10.240.0.0/24"], {}, False]
    assert list(check_overlay_overlaps(site.facts())) == []


def test_unmanaged_overlay_overlapping_underlay_is_reported():
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS))
    site.shared |= {
        "ingress": ["overlay", "swarm", [], {}],
        "shop": ["overlay", "swarm", ["10.0.0.0/16"], {}],
    }
    assert run_check(check_overlay_overlaps, site) == [
        ("", "the overlay shop has 10.0.0.0/16, and eth0 of host1 is in 10.0.0.0/24")
    ]


def test_bridge_subnet_containing_ssh_client_address_is_warning():
    site = make_deployed_site()
    site.boxes["host2"].networks |= {"docker_gwbridge": ["172.18.0.0/16"], "web": ["172.19.0.0/16"]}
    site.boxes["host1"].came_from = "172.18.0.5"
    (found,) = check_bridge_overlaps(site.facts())
    assert (found.host, found.severity) == ("host2", "warning")
    assert found.seen == (
        "the docker network docker_gwbridge has 172.18.0.0/16, and your ssh connection to host1 comes from "
        "172.18.0.5"
    )
    assert "--subnet 192.168.252.0/22 -o com.docker.network.bridge.name=docker_gwbridge" in found.fix


@pytest.mark.parametrize(("peer", "severity"), [("10.30.0.9", "error"), ("10.30.9.9", "warning")])
def test_swarm_address_pool_containing_ip_that_a_host_is_connected_to_is_reported(peer, severity):
    """Its first /24 is given to ingress at once."""
    site = Site(inventory_of(2, **SWARM_SETTINGS, swarm={"pool": "10.30.0.0/16"}))
    assert list(check_address_pools(site.facts())) == []
    site.boxes["host2"].connected = [peer]
    (found,) = check_address_pools(site.facts())
    seen = f"`swarm: pool:` is 10.30.0.0/16, and host2 has a connection with {peer}"
    assert (found.severity, found.seen) == (severity, seen)


def test_lack_of_free_private_subnet_is_reported_for_docker_gwbridge_and_swarm_pool():
    """All of them are on links of the host."""
    site = Site(inventory_of(1, **SWARM_SETTINGS))
    blocks = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "198.18.0.0/15")
    routes = tuple(Route(half, "eth1") for block in blocks for half in IPv4Network(block).subnets())
    facts = site.facts()
    its = facts.hosts["host1"]
    interfaces = replace(its.interfaces, routes=(*its.interfaces.routes, *routes))
    facts = replace(facts, hosts={"host1": replace(its, interfaces=interfaces)})
    (bridge,) = check_gateway_bridge_subnet(facts)
    assert (bridge.host, bridge.severity, bridge.matters) == (
        "host1",
        "error",
        "its engine has no range left for it",
    )
    assert "`docker network create --subnet 10.255.252.0/22 " in bridge.fix
    (pool,) = check_address_pools(facts)
    assert "`swarm: {pool: 10.0.0.0/16}`" in pool.fix
