"""Networks that have no subnet in the inventory: their engines choose one, unless that cuts a host off."""

from __future__ import annotations

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import IN_A_SWARM, deployed
from tests.unit.networks.declared.world import World

from overweave.networks.declared.preflight import findings

LISTED = "(the inventory lists it)"
SHOP, MESH = {"driver": "bridge"}, {"driver": "overlay"}


def made(world):
    return [line.partition(": create ")[2] for line in world.apply() if ": create " in line]


def test_a_bridge_is_left_to_its_engine_where_that_covers_nothing():
    assert made(World({"shop": SHOP})) == [f"bridge network shop (any subnet) {LISTED}"] * 2


def test_bridges_cover_nobody_who_works_on_the_hosts_and_have_a_subnet_each():
    world = World({"shop": SHOP, "blog": SHOP})
    world.site.boxes["host1"].came_from = "172.18.0.5"
    assert made(world) == [
        *[f"bridge network shop (192.168.252.0/22) {LISTED}"] * 2,
        *[f"bridge network blog (192.168.248.0/22) {LISTED}"] * 2,
    ]
    assert world.apply() == [], "a second run has nothing to do"


def test_an_overlay_of_a_store_does_not_get_the_hosts_own_network():
    """Engines give 10.0.0.0/24 first, whatever routes there are."""
    assert made(World({"mesh": MESH}, overlay=True)) == [f"overlay network mesh (10.255.255.0/24) {LISTED}"]


@pytest.mark.parametrize(
    ("pool", "subnet"),
    [("10.0.0.0/8", "10.255.255.0/24"), ("10.0.0.0/16", "10.255.255.0/24"), ("10.240.0.0/12", "any subnet")],
)
def test_an_overlay_of_a_swarm_is_left_to_a_pool_that_was_chosen(pool, subnet):
    site = deployed(inventory_of(2, **IN_A_SWARM))
    site.pool = pool
    assert made(World({"mesh": MESH}, site=site)) == [f"overlay network mesh ({subnet}) {LISTED}"]


def test_a_given_subnet_covers_nobody_who_works_on_the_hosts():
    """Behind the default route no other route tells of them."""
    world = World({"shop": {"driver": "bridge", "subnets": ["172.18.0.0/16"]}}, hosts=1)
    world.site.boxes["host1"].came_from = "172.18.0.5"
    told = [
        (f.host, f.line) for f in findings(world.facts().with_fleet(world.settled_fleet()), world.parents)
    ]
    assert told == [
        (
            "host1",
            "error: network shop can't have 172.18.0.0/16: your ssh connection to host1 comes from "
            "172.18.0.5: what the host sends there would go to that bridge -> "
            "choose another subnet: 192.168.252.0/22 is free on all hosts",
        )
    ]
