"""Networks that have no subnet in the inventory: their engines choose one, unless that cuts a host off."""

from __future__ import annotations

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.deploy.declared.preflight import check_declared_networks

LISTED = "(the inventory lists it)"
SHOP, MESH = {"driver": "bridge"}, {"driver": "overlay"}


def apply_and_list_created(world):
    return [line.partition(": create ")[2] for line in world.apply() if ": create " in line]


def test_engine_chooses_bridge_subnet_when_nothing_conflicts():
    assert (
        apply_and_list_created(SimulatedFleet({"shop": SHOP}))
        == [f"bridge network shop (any subnet) {LISTED}"] * 2
    )


def test_bridges_get_distinct_subnets_avoiding_ssh_client_address():
    world = SimulatedFleet({"shop": SHOP, "blog": SHOP})
    world.site.boxes["host1"].came_from = "172.18.0.5"
    assert apply_and_list_created(world) == [
        *[f"bridge network shop (192.168.252.0/22) {LISTED}"] * 2,
        *[f"bridge network blog (192.168.248.0/22) {LISTED}"] * 2,
    ]
    assert world.apply() == [], "a second run has nothing to do"


def test_subnet_chosen_for_cluster_store_overlay_avoids_the_hosts_own_network():
    """Engines give 10.0.0.0/24 first, whatever routes there are."""
    assert apply_and_list_created(SimulatedFleet({"mesh": MESH}, overlay=True)) == [
        f"overlay network mesh (10.255.255.0/24) {LISTED}"
    ]


@pytest.mark.parametrize(
    ("pool", "subnet"),
    [("10.0.0.0/8", "10.255.255.0/24"), ("10.0.0.0/16", "10.255.255.0/24"), ("10.240.0.0/12", "any subnet")],
)
def test_overlay_subnet_choice_is_left_to_swarm_only_if_its_address_pool_has_no_conflict(pool, subnet):
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS))
    site.pool = pool
    assert apply_and_list_created(SimulatedFleet({"mesh": MESH}, site=site)) == [
        f"overlay network mesh ({subnet}) {LISTED}"
    ]


def test_declared_subnet_covering_ssh_client_address_is_error():
    """A client reached by the default route has no route that would reveal the overlap."""
    world = SimulatedFleet({"shop": {"driver": "bridge", "subnets": ["172.18.0.0/16"]}}, hosts=1)
    world.site.boxes["host1"].came_from = "172.18.0.5"
    reported = [
        (f.host, f.line)
        for f in check_declared_networks(world.facts().with_fleet(world.settled_fleet()), world.parents)
    ]
    assert reported == [
        (
            "host1",
            "error: network shop can't have 172.18.0.0/16: your ssh connection to host1 comes from "
            "172.18.0.5: what the host sends there would go to that bridge -> "
            "choose another subnet: 192.168.252.0/22 is free on all hosts",
        )
    ]


def make_swarm(networks):
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS))
    site.pool = "10.240.0.0/12"
    return SimulatedFleet(networks, site=site)


@pytest.mark.parametrize("kind", [SHOP, MESH], ids=["bridge", "overlay"])
def test_network_with_a_subnet_exists_before_an_engine_chooses_one_for_another(kind):
    world = make_swarm({"any": kind, "fixed": kind | {"subnets": ["10.240.1.0/24"]}})
    (stage,) = (stage for stage in world.decide().plan.stages if stage.title == "networks")
    assert [step.name for step in stage.steps if step.host == "host1"] == ["fixed", "any"]
    assert not stage.together


def test_overlay_is_refused_if_another_overlay_has_a_part_of_its_subnet():
    world = make_swarm({"mesh": MESH | {"subnets": ["10.78.0.0/16"]}})
    world.make("host1", "theirs", "overlay", Scope="swarm", IPAM={"Config": [{"Subnet": "10.78.1.0/24"}]})
    (refusal,) = world.refused()
    assert "network mesh can't have 10.78.0.0/16: the overlay theirs has 10.78.1.0/24" in refusal


def test_overlay_may_have_the_subnet_of_one_that_the_same_plan_removes():
    world = make_swarm({"old": MESH | {"subnets": ["10.78.0.0/24"]}})
    world.apply()
    world.wanted = {"new": world.wanted["old"]}
    assert world.refused() == []
