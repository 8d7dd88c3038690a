"""Listed overlays have an anchor on each host."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.site import format_plan_lines, inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.deploy.declared.anchors import add_engine_restarts
from overweave.deploy.declared.plan import has_declared_networks
from overweave.remote.steps import CreateNetwork, RemoveContainer, RemoveNetwork, RestartEngine

MESH = {"driver": "overlay", "subnets": ["10.78.0.0/24"]}
ONE, TWO = "overweave-anchor-mesh-host1", "overweave-anchor-mesh-host2"


def list_anchor_addresses(world):
    return [
        world.containers[host][name].endpoints[0].fixed for host, name in (("host1", ONE), ("host2", TWO))
    ]


def make_applied_world(network=MESH):
    world = SimulatedFleet({"mesh": network}, overlay=True)
    world.apply()
    return world


def test_idle_anchor_containers_take_highest_unused_and_unreserved_addresses():
    later = [{"host": "host1", "name": "later", "address": "10.78.0.253"}]
    subnets = [{"subnet": "10.78.0.0/24", "gateway": "10.78.0.254"}]
    world = make_applied_world(MESH | {"subnets": subnets, "containers": later})
    assert list_anchor_addresses(world) == ["10.78.0.252", "10.78.0.251"]


def test_docker_assigns_address_of_idle_anchor_container_if_overlay_declares_no_subnet():
    assert list_anchor_addresses(make_applied_world({"driver": "overlay"})) == ["", ""]


def test_missing_idle_anchor_containers_are_created_on_existing_overlay():
    world = make_applied_world()
    for host in world.names:
        world.anchors[host].clear()
        world.containers[host].clear()
    world.run("host2", "app", "mesh", fixed="10.78.0.254")
    assert world.apply()[0] == "-- anchors"
    assert list_anchor_addresses(world) == ["10.78.0.253", "10.78.0.252"]


def test_stopped_anchor_container_that_keeps_host_on_overlay_is_replaced():
    world = make_applied_world()
    world.anchors["host2"][TWO] = replace(world.anchors["host2"][TWO], running=False)
    _, step = world.apply()
    assert step.startswith(f"host2: replace container {TWO}")


def test_swarm_overlay_gets_anchors_unless_it_is_for_services_or_the_users_own():
    swarm = SimulatedFleet(
        {"mesh": MESH, "tasks": {"driver": "overlay", "attachable": False}},
        site=make_deployed_site(inventory_of(2, **SWARM_SETTINGS)),
    )
    swarm.apply()
    assert [list(anchors) for anchors in swarm.anchors.values()] == [[ONE], [TWO]]
    assert list_anchor_addresses(swarm) == ["", ""]
    swarm.wanted = {}
    assert swarm.decide().harmed == ()

    unmanaged = SimulatedFleet({"mesh": {"driver": "overlay"}}, overlay=True)
    for host in unmanaged.names:
        unmanaged.make(host, "mesh", "overlay", Scope="global")
    assert unmanaged.plan() == []


def test_replacing_overlay_recreates_idle_anchor_containers_and_needs_docker_restart():
    world = make_applied_world()
    assert world.decide().harmed == ()
    world.wanted = {"mesh": MESH | {"internal": True}}
    assert world.decide(replace=True).harmed == ("host1", "host2")
    stages = [line for line in world.apply(replace=True) if line.startswith("--")]
    assert stages == ["-- old anchors", "-- old networks", "-- networks", "-- anchors"]


def test_engine_that_replaces_an_overlay_restarts_before_it_writes_to_the_store():
    world = make_applied_world()
    world.wanted = {"mesh": MESH | {"internal": True}}
    decided = world.decide(replace=True)
    steps = add_engine_restarts(decided.plan, world.facts(), decided.harmed).steps
    kinds = (RemoveContainer, RestartEngine, RemoveNetwork, CreateNetwork)
    assert [(type(step), step.host) for step in steps if type(step) in kinds] == [
        (RemoveContainer, "host1"),
        (RemoveContainer, "host2"),
        (RestartEngine, "host1"),
        (RemoveNetwork, "host1"),
        (CreateNetwork, "host1"),
        (RestartEngine, "host2"),
    ]


def test_teardown_removes_idle_anchor_containers_whose_network_is_already_gone():
    world = make_applied_world()
    for host in world.names:
        world.networks[host].clear()
    assert has_declared_networks(world.facts().hosts["host1"])
    assert [line.partition(" [")[0] for line in format_plan_lines(world.removal().plan)] == [
        "-- old anchors",
        f"host1: remove container {ONE}",
        f"host2: remove container {TWO}",
    ]


def test_idle_anchor_container_on_host_left_out_of_run_blocks_network_removal():
    world = make_applied_world()
    world.wanted, world.only = {}, ("host1",)
    assert world.refused() == [
        f"network mesh can't be removed: hosts that were not named have {TWO} on it\n"
        "  -> name all hosts, also those that may be gone: the run then says how to go on without them"
    ]
