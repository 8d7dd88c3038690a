"""Plans for declared networks: create them once, connect containers, and remove only managed resources."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, format_plan_lines, inventory_of
from tests.golden.test_plans import SWARM_SETTINGS, make_deployed_site
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.core.declared_networks import DECLARED_NETWORK_LABEL
from overweave.deploy.declared.plan import reconcile_networks
from overweave.deploy.declared.selection import NetworkSelection
from overweave.remote.steps import ConnectContainer, CreateNetwork, LeaveNetwork, WriteFile

LAN = {"driver": "macvlan", "parent": "eth0", "subnets": [{"subnet": "10.0.50.0/24", "slots": 4}]}
SHOP = {"driver": "bridge", "subnets": ["10.77.0.0/24"]}
MESH = {"driver": "overlay", "subnets": ["10.78.0.0/16"]}
CONNECTED_RECORD_PATH = "/var/lib/overweave/connected.json"
LISTED_REASON = "(the inventory lists it)"
RECORD_REASON = "(a later run has to know which containers to disconnect)"


def test_local_networks_are_created_per_host_and_overlay_once():
    world = SimulatedFleet({"lan": LAN, "shop": SHOP, "mesh": MESH}, overlay=True)
    assert world.apply() == [
        "-- networks",
        "host1: create macvlan network lan (10.0.50.0/24, containers in 10.0.50.0/26, "
        f"parent=eth0) {LISTED_REASON}",
        "host2: create macvlan network lan (10.0.50.0/24, containers in 10.0.50.64/26, parent=eth0) "
        f"{LISTED_REASON}",
        f"host1: create bridge network shop (10.77.0.0/24) {LISTED_REASON}",
        f"host2: create bridge network shop (10.77.0.0/24) {LISTED_REASON}",
        f"host1: create overlay network mesh (10.78.0.0/16) {LISTED_REASON}",
        "-- anchors",
        *(
            f"{host}: run container overweave-anchor-mesh-{host} from {world.fleet.images.probe} "
            "(it keeps the host in the overlay)"
            for host in world.names
        ),
    ]
    assert world.networks["host1"]["lan"]["Labels"] == {DECLARED_NETWORK_LABEL: "lan"}
    assert "Attachable" not in world.networks["host1"]["mesh"], "an engine of a cluster store refuses it"


def test_appended_host_leaves_other_hosts_ip_ranges_unchanged():
    world = SimulatedFleet({"lan": LAN}, hosts=3)
    world.only = ("host1", "host2")
    world.apply()
    world.only = None
    assert world.apply() == [
        "-- networks",
        "host3: create macvlan network lan (10.0.50.0/24, containers in 10.0.50.128/26, parent=eth0) "
        "(the inventory lists it)",
    ]


def test_swarm_overlay_is_created_attachable_with_encryption_option():
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS, swarm={"managers": 1}))
    world = SimulatedFleet({"mesh": MESH | {"encrypted": True}}, site=site)
    world.apply()
    its = world.networks["host2"]["mesh"]
    assert (its["Attachable"], its["Options"]) == (True, {"encrypted": ""})


def test_overlay_network_is_refused_when_docker_has_neither_cluster_store_nor_swarm():
    assert SimulatedFleet({"mesh": MESH}).refused() == [
        "no engine here can create the overlay mesh\n"
        "  -> `overweave deploy-overlay` gives them a cluster store or a swarm first"
    ]


def test_apply_connects_and_disconnects_only_declared_containers():
    listed = [{"host": "host1", "name": "app", "aliases": ["web"]}, {"host": "host2", "name": "later"}]
    world = SimulatedFleet({"shop": SHOP | {"containers": listed}})
    world.run("host1", "app")
    assert world.apply() == [
        "-- note",
        f"host1: write {CONNECTED_RECORD_PATH} {RECORD_REASON}",
        "-- networks",
        "host1: create bridge network shop (10.77.0.0/24) (the inventory lists it)",
        "host2: create bridge network shop (10.77.0.0/24) (the inventory lists it)",
        "-- containers on networks",
        "host1: connect container app to network shop as web (the inventory lists it)",
    ]
    assert [(j.host, j.container) for j in world.decide().waiting] == [("host2", "later")]
    world.run("host1", "theirs", "shop")
    world.wanted = {"shop": SHOP}
    assert world.apply() == [
        "-- containers off networks",
        "host1: disconnect container app from network shop [destructive] "
        "(the inventory does not list it any more)",
        "-- note of it",
        f"host1: remove {CONNECTED_RECORD_PATH} and its folder (no listed container is connected any more)",
    ]
    assert world.containers["host1"]["theirs"].endpoints, "nobody of ours has connected it"


def test_recreated_container_with_same_name_is_not_disconnected():
    world = SimulatedFleet({"shop": SHOP | {"containers": [{"host": "host1", "name": "app"}]}})
    world.run("host1", "app")
    world.apply()
    world.run("host1", "filler")
    del world.containers["host1"]["app"]
    world.run("host1", "app", "shop")
    world.run("host1", "app2")
    world.wanted = {"shop": SHOP}
    assert world.apply() == [
        "-- note of it",
        f"host1: remove {CONNECTED_RECORD_PATH} and its folder (no listed container is connected any more)",
    ]


@pytest.mark.parametrize(
    ("aliases", "fixed", "change", "why"),
    [
        (("web",), "", {"aliases": ["web", "www"]}, "aliases web, wanted web, www"),
        ((), "10.77.0.9", {"address": "10.77.0.8"}, "address 10.77.0.9, wanted 10.77.0.8"),
    ],
)
def test_changed_aliases_or_address_reconnect_container(aliases, fixed, change, why):
    world = SimulatedFleet({"shop": SHOP})
    world.apply()
    world.run("host1", "app", "shop", aliases=aliases, fixed=fixed)
    world.wanted = {"shop": SHOP | {"containers": [{"host": "host1", "name": "app", **change}]}}
    told = world.apply()
    assert f"host1: disconnect container app from network shop [destructive] ({why})" in told
    assert told[-1].startswith("host1: connect container app to network shop")


def test_undeclared_aliases_and_address_of_container_are_kept():
    world = SimulatedFleet({"shop": SHOP})
    world.apply()
    world.run("host1", "app", "shop", aliases=("web", "own"), fixed="10.77.0.9")
    world.wanted = {"shop": SHOP | {"containers": [{"host": "host1", "name": "app", "aliases": ["web"]}]}}
    assert world.plan() == []


@pytest.mark.parametrize("mode", ["host", "none"])
def test_container_in_host_or_none_network_mode_is_refused(mode):
    world = SimulatedFleet({"shop": SHOP | {"containers": [{"host": "host1", "name": "app"}]}})
    world.run("host1", "app", mode=mode)
    assert world.refused() == [
        f"host1: app can't join shop: it was made with --network {mode}\n"
        "  -> take it out of `networks.shop.containers`, or make it without that"
    ]


DRIFT_CASES = [
    ({"mtu": 1400}, "MTU 1500, wanted 1400"),
    ({"internal": True}, "internal no, wanted yes"),
    ({"labels": {"team": "web"}}, "label team unset, wanted web"),
    ({"options": {"com.docker.network.bridge.name": "shop0"}}, "option com.docker.network.bridge.name unset"),
    ({"subnets": ["10.79.0.0/24"]}, "subnets 10.77.0.0/24, wanted 10.79.0.0/24"),
    ({"subnets": [{"subnet": "10.77.0.0/24", "gateway": "10.77.0.9"}]}, "gateway of 10.77.0.0/24 10.77.0.1"),
    ({"subnets": [{"subnet": "10.77.0.0/24", "range": "10.77.0.64/26"}]}, "range of 10.77.0.0/24 all"),
    (
        {"subnets": [{"subnet": "10.77.0.0/24", "reserved": {"printer": "10.77.0.7"}}]},
        "reserved of 10.77.0.0/24 none, wanted printer 10.77.0.7",
    ),
]


@pytest.mark.parametrize(("change", "told"), DRIFT_CASES, ids=[told for _, told in DRIFT_CASES])
def test_network_differing_from_inventory_is_reported_and_needs_replace_flag_to_fix(change, told):
    world = SimulatedFleet({"shop": SHOP}, hosts=1)
    world.apply()
    world.wanted = {"shop": SHOP | change}
    (refused,) = world.refused()
    assert refused.startswith(f"host1: network shop differs: {told}")
    assert "--replace, which disconnects its containers for a moment" in refused
    (drift,) = world.decide().drift
    assert str(drift.differences[0]).startswith(told)
    assert len(world.apply(replace=True)) == 4


def test_replacing_network_reconnects_containers():
    world = SimulatedFleet(
        {"shop": SHOP | {"containers": [{"host": "host1", "name": "app", "aliases": ["web"]}]}}
    )
    world.run("host1", "app")
    world.apply()
    world.wanted["shop"] |= {"mtu": 1400}
    why = "MTU 1500, wanted 1400"
    assert world.apply(replace=True) == [
        "-- containers off networks",
        f"host1: disconnect container app from network shop [destructive] ({why})",
        "-- old networks",
        f"host1: remove network shop [destructive] ({why})",
        f"host2: remove network shop [destructive] ({why})",
        "-- networks",
        f"host1: create bridge network shop (10.77.0.0/24, com.docker.network.driver.mtu=1400) ({why})",
        f"host2: create bridge network shop (10.77.0.0/24, com.docker.network.driver.mtu=1400) ({why})",
        "-- containers on networks",
        "host1: connect container app to network shop as web (the inventory lists it)",
    ]


def test_undeclared_containers_block_network_replacement_and_removal():
    world = SimulatedFleet({"shop": SHOP})
    world.apply()
    world.run("host1", "theirs", "shop")
    world.run("host1", "old", "shop", running=False)
    told = [
        "host1: network shop can't be removed: on it are theirs on host1, old on host1 (stopped), which "
        "apply-networks did not connect\n"
        "  -> list them under `containers:`, or `docker network disconnect shop CONTAINER`"
    ]
    world.wanted = {"shop": SHOP | {"mtu": 1400}}
    assert world.refused(replace=True) == told
    world.wanted = {}
    assert world.refused() == told


def test_unmanaged_network_is_used_but_never_changed_or_removed():
    world = SimulatedFleet({"shop": SHOP | {"containers": [{"host": "host1", "name": "app"}]}}, hosts=1)
    world.make("host1", "shop", IPAM={"Config": [{"Subnet": "10.77.0.0/24", "Gateway": "10.77.0.1"}]})
    world.run("host1", "app")
    assert "host1: connect container app to network shop (the inventory lists it)" in world.apply()
    world.wanted["shop"] |= {"internal": True}
    assert world.refused(replace=True) == [
        "host1: network shop differs: internal no, wanted yes; and it was not made by apply-networks\n"
        "  -> list it as it is or by another name, or `docker network rm shop` there"
    ]
    world.wanted = {}
    assert not [line for line in world.apply() if "remove network" in line]


def test_networks_dropped_from_inventory_are_removed():
    world = SimulatedFleet({"lan": LAN, "mesh": MESH}, overlay=True)
    world.apply()
    world.make("host1", "theirs")
    world.wanted = {"lan": LAN | {"hosts": ["host1"]}}
    anchors, _, _, *networks = world.apply()
    assert anchors == "-- old anchors"
    assert networks == [
        "-- old networks",
        "host1: remove network mesh [destructive] (the inventory does not list it any more)",
        "host2: remove network lan [destructive] (the inventory does not list it any more)",
    ]
    assert "theirs" in world.networks["host1"]


def test_host_side_macvlan_interface_is_installed_and_removed_with_its_network():
    world = SimulatedFleet({"lan": LAN | {"shim": True}}, hosts=1)
    told = world.apply()
    assert told[-2:] == [
        "-- shims",
        "host1: install overweave-shim-lan.service (it lets the host reach its own containers)",
    ]
    text = world.notes["host1"].shims["lan"]
    assert "ip link add ow-094a367b link eth0 type macvlan mode bridge" in text, text
    assert "ip address add 10.0.50.63/32 dev ow-" in text
    assert "ip route add 10.0.50.0/26 dev ow-" in text
    its = world.networks["host1"]["lan"]["IPAM"]["Config"][0]
    assert its["AuxiliaryAddresses"] == {"shim": "10.0.50.63"}, "no container may have it"
    world.wanted = {}
    assert world.apply() == [
        "-- old shims",
        "host1: remove overweave-shim-lan.service (the inventory does not list it any more)",
        "-- old networks",
        "host1: remove network lan [destructive] (the inventory does not list it any more)",
    ]


def test_adding_or_removing_host_side_macvlan_interface_does_not_recreate_network():
    world = SimulatedFleet({"lan": LAN}, hosts=1)
    world.apply()
    world.run("host1", "theirs", "lan")
    world.wanted = {"lan": LAN | {"shim": True}}
    assert world.apply() == [
        "-- shims",
        "host1: install overweave-shim-lan.service (it lets the host reach its own containers)",
    ]
    world.wanted = {"lan": LAN}
    assert world.apply() == [
        "-- old shims",
        "host1: remove overweave-shim-lan.service (the inventory does not list it any more)",
    ]


def test_network_needs_reserved_host_address_only_if_host_side_macvlan_is_enabled():
    world = SimulatedFleet({"lan": LAN}, hosts=1)
    world.apply()
    del world.networks["host1"]["lan"]["IPAM"]["Config"][0]["AuxiliaryAddresses"]
    assert world.plan() == []
    world.wanted = {"lan": LAN | {"shim": True}}
    (refused,) = world.refused()
    assert "host1: network lan differs: reserved of 10.0.50.0/24 none, wanted shim 10.0.50.63" in refused


def test_teardown_removes_declared_networks_and_keeps_unmanaged():
    listed = [{"host": "host1", "name": "app"}]
    world = SimulatedFleet({"lan": LAN | {"shim": True, "containers": listed}, "mesh": MESH}, overlay=True)
    world.run("host1", "app")
    world.apply()
    world.make("host2", "theirs")
    made = world.removal()
    assert next(iter(format_plan_lines(made.plan))) == "-- containers off networks"
    world.carry_out(made.plan)
    assert not world.removal().plan
    assert [list(its) for its in world.networks.values()] == [[], ["theirs"]]


def test_host_removal_deletes_only_that_hosts_managed_local_networks():
    listed = [{"host": "host2", "name": "app"}]
    lan, mesh = (its | {"containers": listed} for its in (LAN | {"shim": True}, MESH))
    world = SimulatedFleet({"lan": lan, "mesh": mesh, "shop": SHOP}, overlay=True)
    world.run("host2", "app")
    world.apply()
    before = (dict(world.networks["host1"]), world.notes["host1"])
    world.make("host2", "theirs")
    made = world.departing("host2")
    assert list(format_plan_lines(made.plan)) == [
        "-- containers off networks",
        "host2: disconnect container app from network lan [destructive] (it leaves)",
        "-- old shims",
        "host2: remove overweave-shim-lan.service (it leaves)",
        "-- old networks",
        "host2: remove network lan [destructive] (it leaves)",
        "host2: remove network shop [destructive] (it leaves)",
        "-- note of it",
        f"host2: remove {CONNECTED_RECORD_PATH} and its folder (no listed container is connected any more)",
    ]
    world.carry_out(made.plan)
    assert not world.departing("host2").plan
    assert list(world.networks["host2"]) == ["mesh", "theirs"], "an overlay is of all hosts"
    assert (world.networks["host1"], world.notes["host1"]) == before


def test_undeclared_container_on_local_network_blocks_host_removal():
    world = SimulatedFleet({"shop": SHOP})
    world.apply()
    world.run("host2", "theirs", "shop")
    (refused,) = world.departing("host2").refused
    assert str(refused) == (
        "host2: network shop can't be removed: on it are theirs on host2, which apply-networks did not "
        "connect\n"
        "  -> list them under `containers:`, or `docker network disconnect shop CONTAINER`"
    )
    assert not world.departing("host1").refused


def test_plan_is_refused_when_engine_is_down():
    world = SimulatedFleet({"shop": SHOP})
    world.site.boxes["host2"].running = False
    assert world.refused() == [
        "host2: its engine is down: the engine does not answer\n  -> `systemctl start docker` there"
    ]


def test_same_container_name_on_two_hosts_is_refused_on_cluster_store_overlay():
    both = [{"host": host, "name": "app"} for host in ("host1", "host2")]
    world = SimulatedFleet({"mesh": MESH | {"containers": both}}, overlay=True)
    assert world.refused() == [
        "app of host1 and app of host2 can't both be on the overlay mesh: with a cluster store, each name "
        "can be there only once\n  -> give one of the containers another name: `docker rename`"
    ]
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS, swarm={"managers": 1}))
    assert SimulatedFleet({"mesh": MESH | {"containers": both}}, site=site).refused() == []


def test_container_with_failed_connection_counts_as_disconnected():
    """After a failed connect, a running container has the network's name but no endpoint."""
    world = SimulatedFleet({"shop": SHOP | {"containers": [{"host": "host1", "name": "app"}]}}, hosts=1)
    world.run("host1", "app")
    world.apply()
    container = world.containers["host1"]["app"]
    without_endpoint = replace(container, endpoints=tuple(replace(e, id="") for e in container.endpoints))
    world.containers["host1"]["app"] = without_endpoint
    assert world.plan() == [
        "-- containers on networks",
        "host1: connect container app to network shop (the inventory lists it)",
    ]
    world.wanted = {}
    assert not [line for line in world.plan() if "disconnect" in line]


def test_swarm_assigned_address_does_not_cause_reconnect():
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS, swarm={"managers": 1}))
    world = SimulatedFleet({"mesh": MESH | {"containers": [{"host": "host2", "name": "app"}]}}, site=site)
    world.run("host2", "app")
    world.apply()
    its = world.containers["host2"]["app"]
    given = tuple(replace(e, fixed="10.78.0.5") for e in its.endpoints)
    world.containers["host2"]["app"] = replace(its, endpoints=given)
    assert world.plan() == []


def test_service_without_running_tasks_blocks_overlay_removal():
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS, swarm={"managers": 1}))
    world = SimulatedFleet({"mesh": MESH}, site=site)
    world.apply()
    world.wanted = {}
    assert world.refused() == []
    site.services = {"shop": ["mesh"]}
    (refused,) = world.refused()
    assert refused.startswith("services are on the overlay mesh: shop\n  -> on a manager, `docker service rm")


def test_existing_bridge_with_name_of_declared_overlay_yields_exactly_one_error():
    world = SimulatedFleet({"mesh": MESH}, overlay=True)
    world.make("host1", "mesh")
    (refused,) = world.refused()
    assert refused.startswith("host1: network mesh is a local bridge here\n  -> --replace-network")


def test_blocked_overlay_removal_is_reported_once_for_all_hosts():
    world = SimulatedFleet({"mesh": MESH}, overlay=True)
    world.apply()
    world.run("host2", "theirs", "mesh")
    world.wanted = {}
    (refused,) = world.refused()
    assert refused.startswith("host1: network mesh can't be removed: on it are theirs on host2")


def test_container_gives_up_its_unlisted_address_when_its_routed_network_is_replaced():
    app, site = (
        {"host": "host1", "name": "app"},
        Site(inventory_of(1, **SWARM_SETTINGS | {"backend": "routed"})),
    )
    world = SimulatedFleet({"mesh": MESH | {"containers": [app | {"address": "10.78.0.9"}]}}, site=site)
    world.run("host1", "app")

    def plan_steps(kinds):
        facts, selection = world.facts().with_fleet(world.settled_fleet()), NetworkSelection(ahead=True)
        plan = reconcile_networks(facts, world.seen(), replace_networks=True, selection=selection).plan
        return [step for step in plan.steps if isinstance(step, kinds)]

    for step in plan_steps(CreateNetwork | ConnectContainer | WriteFile):
        world.do(step, "host1")
    world.wanted = {"mesh": MESH | {"subnets": ["10.79.0.0/16"], "containers": [app]}}
    leave, connect = plan_steps(LeaveNetwork | ConnectContainer)
    assert (leave.container, connect.container, connect.address) == ("app", "app", "")
