"""External networks: how they are chosen, what they inherit from a bridge, and when they go."""

from __future__ import annotations

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.core.compose import ComposeProject
from overweave.core.errors import Refused
from overweave.deploy.declared.plan import reconcile_networks
from overweave.deploy.declared.selection import NetworkSelection, add_selected_networks
from overweave.fleet.networks import list_networks

DEPLOYMENT = {"projects": (ComposeProject("shop", (), ("proxy",), (), ()),), "listed": False}
POOL = {"subnet": "10.78.0.0/24"}


def make_swarm(**networks):
    return SimulatedFleet(networks, site=make_deployed_site(inventory_of(2, **SWARM_SETTINGS)))


def select(world, **selection):
    facts = world.facts().with_fleet(world.settled_fleet())
    return add_selected_networks(facts, NetworkSelection(**selection), world.seen())


def apply(world, **selection):
    """Run the plan, and return the names of the fleet's further networks."""
    facts, _ = select(world, **selection)
    decided = reconcile_networks(facts, world.seen(), selection=NetworkSelection(**selection))
    assert decided.refused == ()
    world.carry_out(decided.plan)
    return [network.name for network in list_networks(world.facts())[1:]]


def test_external_network_stays_until_it_is_removed_by_name():
    world = make_swarm()
    for selection in ({"external": ("proxy",)}, {"external": ("proxy",)}, {}, DEPLOYMENT):
        assert apply(world, **selection) == ["proxy"]
    assert apply(world, removed=("proxy",), listed=False) == []
    assert world.anchors == {"host1": {}, "host2": {}}


def test_deployment_creates_only_the_listed_overlay_that_a_project_needs():
    world = make_swarm(proxy={"driver": "overlay"}, other={"driver": "overlay"})
    assert apply(world, **DEPLOYMENT) == ["proxy"]
    assert apply(world) == ["other", "proxy"]


@pytest.mark.parametrize(("driver", "options"), [("", [""]), ("bridge", [" --replace"]), ("macvlan", [])])
def test_deployment_prints_the_command_for_a_missing_external_network(driver, options):
    world = make_swarm()
    if driver:
        world.make("host2", "proxy", driver)
    commands = [note.split("`")[1] for note in select(world, **DEPLOYMENT)[1]]
    assert commands == [f"overweave apply-networks --external proxy{option}" for option in options]


@pytest.mark.parametrize(("driver", "created"), [("", ["proxy"]), ("bridge", []), ("macvlan", [])])
def test_up_creates_an_external_network_only_if_no_host_has_its_name(driver, created):
    world = make_swarm()
    if driver:
        world.make("host2", "proxy", driver)
    project = ComposeProject("shop", (), ("proxy",), (), (), creatable=("proxy",))
    for _ in range(2):
        assert apply(world, projects=(project,), listed=False) == created


def test_external_network_is_no_more_open_than_its_bridge():
    world, binding = make_swarm(), {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}
    world.make("host2", "proxy", Internal=True, Options=binding | {"com.docker.network.bridge.name": "br0"})
    (network,) = select(world, external=("proxy",))[0].fleet.networks
    assert (network.internal, network.options) == (True, binding)

    world.make("host1", "proxy", Options={"com.docker.network.bridge.enable_icc": "false"})
    with pytest.raises(Refused, match="keeps its containers apart"):
        select(world, external=("proxy",))


@pytest.mark.parametrize(
    "settings",
    [
        {"subnets": [POOL | {"reserved": {"printer": "10.78.0.3"}}]},
        {"subnets": [POOL], "containers": [{"host": "host1", "name": "later", "address": "10.78.0.3"}]},
    ],
)
def test_swarm_assigns_from_a_range_without_reserved_and_static_addresses(settings):
    world = make_swarm(proxy={"driver": "overlay"} | settings)
    world.apply()
    assert world.networks["host1"]["proxy"]["IPAM"]["Config"] == [
        {"Subnet": "10.78.0.0/24", "Gateway": "10.78.0.1", "IPRange": "10.78.0.128/25"}
    ]
