"""When a deployment creates docker_gwbridge instead of leaving that to the engine."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network

import pytest
from tests.golden.site import Site, inventory_of

from overweave.deploy.plan import plan_deployment
from overweave.network.planning.gateway_bridge import find_hosts_needing_bridge, prepend_bridge_creation
from overweave.remote.facts.docker.peers import Peers
from overweave.remote.facts.net.interfaces import Route
from overweave.remote.steps import CreateNetwork

SSH_PEERS = Peers(came_from=IPv4Address("172.18.0.5"))
NO_RANGE_REASON = "its engine has no range left for it"


def make_swarm_site(count=1, **boxes):
    site = Site(inventory_of(count, backend="swarm", store={}))
    for box in site.boxes.values():
        for key, value in boxes.items():
            setattr(box, key, value)
    return site


def get_bridge_reason(peers=SSH_PEERS, routes=(), **box):
    """Return why the deployment creates a host's bridge, or an empty string if the engine may create it."""
    site = make_swarm_site(**box)
    facts = site.facts()
    host = facts.hosts["host1"]
    more = tuple(Route(IPv4Network(to), "tun0", gateway) for to, gateway in routes)
    interfaces = replace(host.interfaces, routes=(*host.interfaces.routes, *more))
    host = replace(host, interfaces=interfaces, peers=peers)
    return find_hosts_needing_bridge(replace(facts, hosts={"host1": host})).get("host1", "")


def test_docker_gwbridge_is_not_precreated_when_default_subnet_has_no_conflict():
    assert get_bridge_reason(Peers()) == ""
    assert (
        get_bridge_reason(Peers(came_from=IPv4Address("10.0.0.1"), connected=(IPv4Address("10.9.0.1"),)))
        == ""
    )


def test_gwbridge_is_precreated_if_default_would_overlap_ssh_client():
    reason = "its engine may take 172.18.0.0/16, and your ssh connection to host1 comes from 172.18.0.5"
    assert get_bridge_reason() == reason
    assert get_bridge_reason(version="28.5.2") == reason


def test_docker_gwbridge_is_not_precreated_if_host_route_makes_docker_avoid_conflict():
    assert get_bridge_reason(routes=[("172.18.0.0/16", False)]) == ""


@pytest.mark.parametrize(("version", "left"), [("20.10.5", NO_RANGE_REASON), ("26.1.5", ""), ("28.5.2", "")])
def test_catch_all_vpn_routes_leave_old_docker_no_free_subnet_for_docker_gwbridge(version, left):
    """OpenVPN's redirect-gateway; moby#42598 is in 23.0."""
    halves = [("0.0.0.0/1", True), ("128.0.0.0/1", True)]
    assert get_bridge_reason(Peers(), halves, version=version) == left


@pytest.mark.parametrize(
    "box",
    [
        {"daemon_json": {"default-address-pools": [{"base": "10.30.0.0/16", "size": 24}]}},
        {"arguments": ["dockerd", "--default-address-pool=base=10.30.0.0/16,size=24"]},
        {"arguments": ["dockerd", "--default-address-pool", "base=10.30.0.0/16,size=24"]},
    ],
)
def test_gwbridge_conflict_check_uses_configured_address_pools(box):
    assert get_bridge_reason(**box) == ""
    peers = Peers(connected=(IPv4Address("10.30.1.9"),))
    assert (
        get_bridge_reason(peers, **box)
        == "its engine may take 10.30.1.0/24, and host1 has a connection with 10.30.1.9"
    )


@pytest.mark.parametrize("pools", ["10.30.0.0/16", [None], [{"base": "fd00::/8", "size": 64}], [{"size": 1}]])
def test_invalid_address_pools_in_daemon_json_are_ignored(pools):
    assert "172.18.0.0/16" in get_bridge_reason(daemon_json={"default-address-pools": pools})


def test_existing_gwbridge_is_reused():
    assert get_bridge_reason(networks={"docker_gwbridge": ["172.20.0.0/16"]}) == ""


def test_gwbridge_is_created_only_on_hosts_joining_overlay():
    site = make_swarm_site(3, came_from="172.18.0.5")
    plan = plan_deployment(site.facts())
    assert [s.name for s in plan.steps if isinstance(s, CreateNetwork)] == ["docker_gwbridge"] * 3 + [
        "overweave"
    ]
    site.carry_out(plan)
    assert not plan_deployment(site.facts())
    anchor = next(iter(site.boxes["host2"].containers))
    for name in ("host2", "host3"):
        del site.boxes[name].networks["docker_gwbridge"]
    del site.boxes["host2"].containers[anchor]
    again = plan_deployment(site.facts())
    assert [s.host for s in again.steps if isinstance(s, CreateNetwork)] == ["host2"]
    assert again.stages[0].steps[0].name == "docker_gwbridge"
    assert prepend_bridge_creation(again, site.facts()) != again
