"""A project's new overlay leaves Docker the lower half of its subnet, and an existing one stays as it is."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.core.compose import ComposeProject
from overweave.deploy.declared.plan import reconcile_networks
from overweave.deploy.declared.selection import NetworkSelection, add_selected_networks
from overweave.fleet.address_use import count_address_use
from overweave.inventory.compose.networks import NetworkReader
from overweave.remote.facts.docker.attachments import Attachment

SUBNET = {"subnet": "172.28.0.0/24"}


def make_world(pool="10.240.0.0/16"):
    """Return a swarm with this address pool; without one, a fleet with a cluster store."""
    site = make_deployed_site(inventory_of(2, **(SWARM_SETTINGS if pool else {})))
    site.pool = pool
    return SimulatedFleet({}, site=site)


def plan(world, *, endpoint=None, **ipam_by_network):
    networks = {key: {"ipam": {"config": [ipam]}} if ipam else {} for key, ipam in ipam_by_network.items()}
    services = {"web": {"networks": dict.fromkeys(networks, endpoint or {})}}
    model = {"name": "shop", "services": services, "networks": networks}
    wanted = NetworkReader(model, Path("compose.yaml"), tuple(world.names)).read_networks()
    selection = NetworkSelection((ComposeProject("shop", wanted, (), (), ()),), listed=False)
    facts, _ = add_selected_networks(world.facts().with_fleet(world.settled_fleet()), selection, world.seen())
    return reconcile_networks(facts, world.seen(), selection=selection)


def create(world, **settings):
    """Create the networks, and return the subnet and the range of each. A second run must find no work."""
    world.carry_out(plan(world, **settings).plan)
    again = plan(world, **settings)
    assert (again.drift, again.refused, list(again.plan.steps)) == ((), (), [])
    pools = (pool for network in world.networks["host1"].values() for pool in network["IPAM"]["Config"])
    return [(pool["Subnet"], pool.get("IPRange")) for pool in pools]


@pytest.mark.parametrize(
    ("pool", "prefix"), [("10.240.0.0/16", "10.240"), ("10.0.0.0/8", "10.255"), ("", "10.255")]
)
def test_chosen_subnets_are_distinct_and_leave_docker_256_addresses(pool, prefix):
    assert create(make_world(pool), back=None, front=None) == [
        (f"{prefix}.254.0/23", f"{prefix}.254.0/24"),
        (f"{prefix}.252.0/23", f"{prefix}.252.0/24"),
    ]


def test_swarm_chooses_if_its_pool_is_too_small_for_twice_the_size():
    (step, *_) = plan(make_world("10.240.0.0/24"), default=None).plan.steps
    assert "shop_default (any subnet" in str(step)


@pytest.mark.parametrize(
    ("ipam", "endpoint", "expected"),
    [
        (SUBNET, None, "172.28.0.0/25"),
        ({"subnet": "172.28.0.0/27"}, None, "172.28.0.0/28"),
        ({"subnet": "172.28.0.0/28"}, None, None),
        (SUBNET | {"ip_range": "172.28.0.64/26"}, None, "172.28.0.64/26"),
        (SUBNET | {"ip_range": "172.28.0.0/24"}, None, None),
        (SUBNET, {"ipv4_address": "172.28.0.10"}, "172.28.0.128/25"),
    ],
)
def test_range_of_a_files_own_subnet(ipam, endpoint, expected):
    assert create(make_world(), default=ipam, endpoint=endpoint) == [(ipam["subnet"], expected)]


@pytest.mark.parametrize("pool", ["10.240.0.0/16", ""])
@pytest.mark.parametrize("ipam", [None, SUBNET])
def test_existing_overlay_without_a_range_stays(pool, ipam):
    world = make_world(pool)
    create(world, default=SUBNET | {"ip_range": SUBNET["subnet"]})
    assert create(world, default=ipam) == [(SUBNET["subnet"], None)]


def test_taken_subnet_is_refused_although_docker_would_accept_it_with_a_range():
    world = make_world()
    world.make("host1", "theirs", "overlay", Scope="swarm", IPAM={"Config": [{"Subnet": "172.28.0.0/16"}]})
    (refusal,) = plan(world, default=SUBNET).refused
    assert "the overlay theirs has 172.28.0.0/16" in str(refusal)


def test_pinned_addresses_do_not_fill_dockers_range():
    world = make_world()
    create(world, default=SUBNET)
    facts, network = world.facts(), world.networks["host1"]["shop_default"]["Id"]
    attachments = tuple(
        Attachment(f"c{n}", True, 0, network, "shop_default", "e", f"172.28.0.{n}", "") for n in (5, 253, 254)
    )
    host = facts.hosts["host1"]
    hosts = {"host1": replace(host, engine=replace(host.engine, attachments=attachments))}
    uses = count_address_use(replace(facts, hosts={**facts.hosts, **hosts}))
    assert [use.used for use in uses if use.network == "shop_default"] == [1]
