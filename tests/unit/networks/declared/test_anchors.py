"""Listed overlays of a cluster store have an anchor on each host."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.site import inventory_of, lines
from tests.golden.test_plans import IN_A_SWARM, deployed
from tests.unit.networks.declared.world import World

from overweave.networks.declared.plan import has_declared_networks

MESH = {"driver": "overlay", "subnets": ["10.78.0.0/24"]}
ONE, TWO = "overweave-anchor-mesh-host1", "overweave-anchor-mesh-host2"


def addresses(world):
    return [
        world.containers[host][name].endpoints[0].fixed for host, name in (("host1", ONE), ("host2", TWO))
    ]


def applied(network=MESH):
    world = World({"mesh": network}, overlay=True)
    world.apply()
    return world


def test_anchors_take_the_highest_addresses_that_nobody_has_or_wants():
    later = [{"host": "host1", "name": "later", "address": "10.78.0.253"}]
    subnets = [{"subnet": "10.78.0.0/24", "gateway": "10.78.0.254"}]
    world = applied(MESH | {"subnets": subnets, "containers": later})
    assert addresses(world) == ["10.78.0.252", "10.78.0.251"]


def test_without_a_listed_subnet_the_engine_chooses():
    assert addresses(applied({"driver": "overlay"})) == ["", ""]


def test_a_network_of_an_earlier_version_gets_its_anchors():
    world = applied()
    for host in world.names:
        world.anchors[host].clear()
        world.containers[host].clear()
    world.run("host2", "app", "mesh", fixed="10.78.0.254")
    assert world.apply()[0] == "-- anchors"
    assert addresses(world) == ["10.78.0.253", "10.78.0.252"]


def test_a_stopped_anchor_is_replaced():
    world = applied()
    world.anchors["host2"][TWO] = replace(world.anchors["host2"][TWO], running=False)
    _, step = world.apply()
    assert step.startswith(f"host2: replace container {TWO}")


def test_a_swarm_and_somebody_elses_network_get_none():
    swarm = World({"mesh": MESH}, site=deployed(inventory_of(2, **IN_A_SWARM)))
    swarm.apply()
    assert swarm.anchors == {"host1": {}, "host2": {}}
    swarm.wanted = {}
    assert swarm.decide().harmed == ()

    theirs = World({"mesh": {"driver": "overlay"}}, overlay=True)
    for host in theirs.names:
        theirs.make(host, "mesh", "overlay", Scope="global")
    assert theirs.plan() == []


def test_a_replaced_network_gets_new_anchors_and_its_engines_need_a_restart():
    world = applied()
    assert world.decide().harmed == ()
    world.wanted = {"mesh": MESH | {"internal": True}}
    assert world.decide(replace=True).harmed == ("host1", "host2")
    stages = [line for line in world.apply(replace=True) if line.startswith("--")]
    assert stages == ["-- old anchors", "-- old networks", "-- networks", "-- anchors"]


def test_a_teardown_removes_anchors_whose_network_went_with_the_store():
    world = applied()
    for host in world.names:
        world.networks[host].clear()
    assert has_declared_networks(world.facts().hosts["host1"])
    assert [line.partition(" [")[0] for line in lines(world.removal().plan)] == [
        "-- old anchors",
        f"host1: remove container {ONE}",
        f"host2: remove container {TWO}",
    ]


def test_a_network_stays_while_a_host_that_was_not_named_has_its_anchor():
    world = applied()
    world.wanted, world.only = {}, ("host1",)
    assert world.refused() == [
        f"network mesh can't be removed: hosts that were not named have {TWO} on it\n"
        "  -> name all hosts; `fab remove-host HOST --dead` removes one that is gone for good"
    ]
