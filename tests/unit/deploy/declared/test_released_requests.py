"""Networks are created as the released version created them, so an upgrade replaces none."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import SWARM_SETTINGS
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.core.declared_networks import COMPOSE_LABEL
from overweave.core.model import ALL_AT_ONCE
from overweave.deploy.declared.plan import reconcile_networks
from overweave.deploy.declared.selection import NetworkSelection
from overweave.deploy.declared.spec import compare_network
from overweave.fleet.interface.lookup import backend_of
from overweave.network.planning.network import list_network_differences
from overweave.remote.steps import CreateNetwork

RELEASED = Path(__file__).parents[3] / "released/create_requests.json"
BACKENDS = {"consul": {}, "swarm": SWARM_SETTINGS, "routed": SWARM_SETTINGS | {"backend": "routed"}}
NETWORKS = {
    "plain": {"driver": "overlay", "subnets": ["10.76.0.0/16"]},
    "closed": {"driver": "overlay", "subnets": ["10.77.0.0/24"], "internal": True, "mtu": 1300},
    "local": {"driver": "bridge", "subnets": ["10.79.0.0/24"], "labels": {"a": "b"}, "mtu": 1400},
    "lan": {"driver": "macvlan", "parent": "eth0", "subnets": ["10.0.50.0/24"]},
    "shop_default": {"driver": "overlay", "subnets": ["10.78.0.0/24"], "options": {"x": "1"}},
}


def make_world(backend):
    site = Site(inventory_of(1, **BACKENDS[backend], network={"mtu": 1400, "options": {"y": "2"}}))
    return SimulatedFleet(NETWORKS, site=site)


def gather(world):
    """Return the facts, in which the last network is that of a project with a static address."""
    facts, fleet = world.facts(), world.settled_fleet()
    *listed, last = fleet.networks
    project = replace(last, labels={COMPOSE_LABEL: "shop"}, fixed=(IPv4Address("10.78.0.2"),))
    fleet = replace(fleet, networks=(*listed, project))
    return facts.with_fleet(backend_of(fleet).assign_roles(fleet, facts.hosts))


def list_requests(world):
    facts = gather(world)
    main = backend_of(facts.fleet).plan_deploy(facts, ALL_AT_ONCE)
    further = reconcile_networks(facts, world.seen(), selection=NetworkSelection(ahead=True))
    assert further.refused == ()
    return {s.name: s.spec for s in (*main.steps, *further.plan.steps) if isinstance(s, CreateNetwork)}


@pytest.mark.parametrize("backend", BACKENDS)
def test_create_requests_are_the_released_ones(backend):
    released = json.loads(RELEASED.read_text())[backend]
    if backend == "swarm":
        released["shop_default"]["Labels"]["com.docker.stack.namespace"] = "shop"
    assert list_requests(make_world(backend)) == released


@pytest.mark.parametrize("backend", BACKENDS)
def test_released_networks_match_what_is_wanted(backend):
    world = make_world(backend)
    wanted = list_requests(world)
    for name, request in json.loads(RELEASED.read_text())[backend].items():
        world.do(CreateNetwork("host1", "", name, request), "host1")
    facts = gather(world)
    find = facts.hosts["host1"].network
    assert list_network_differences(facts, find("overweave")) == []
    for network in facts.fleet.networks:
        assert compare_network(network, wanted[network.name], find(network.name), "host1", facts) == ()
