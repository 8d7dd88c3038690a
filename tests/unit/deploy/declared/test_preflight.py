"""Preflight findings for conditions that would break a macvlan or ipvlan network, with their wording."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.deploy.declared.world import SimulatedFleet

from overweave.core.command import CommandResult
from overweave.core.declared_networks import COMPOSE_LABEL, WantedNetwork
from overweave.core.model import CONSUL, SWARM
from overweave.deploy.declared import parents as parent_facts
from overweave.deploy.declared.parents import ParentFacts, ParentInterface
from overweave.deploy.declared.preflight import check_declared_networks

LAN = {"driver": "macvlan", "parent": "eth0", "subnets": ["10.0.50.0/24"]}
QUERY_OUTPUTS = [
    '[{"ifname": "lo", "flags": ["UP"], "mtu": 65536},'
    ' {"ifname": "br0", "flags": ["UP"], "mtu": 1500, "linkinfo": {"info_kind": "bridge"}},'
    ' {"ifname": "eth0", "flags": ["BROADCAST"], "mtu": 9000, "master": "br0"},'
    ' {"ifname": "wlan0", "flags": ["UP"], "mtu": 1500},'
    ' {"ifname": "eth1.5", "flags": ["UP"], "mtu": 1500, "linkinfo": {"info_kind": "vlan"}}]',
    "under \nmacvlan \nipvlan Error: Unknown device type.\nvlan Error: Unknown device type.\n",
    "/sys/class/net/wlan0/wireless\n",
    "vmware\n",
]


class CannedHost:
    """A fake host that answers the parent-interface queries with fixed output."""

    def ask(self, *queries):
        return tuple(CommandResult(q, 0, text, "") for q, text in zip(queries, QUERY_OUTPUTS, strict=True))


def test_host_query_lists_possible_macvlan_parent_interfaces_and_missing_kernel_drivers():
    gathered = parent_facts.gather_parents(CannedHost())
    assert gathered.lacks == dict.fromkeys(("ipvlan", "vlan"), "Error: Unknown device type.")
    assert gathered.interfaces["eth0"] == ParentInterface("eth0", False, 9000, bridge="br0")
    assert gathered.interfaces["wlan0"].wireless
    assert gathered.machine == "vmware"


@pytest.mark.parametrize(
    ("backend", "settings", "is_refused"),
    [
        (SWARM, {}, False),
        (SWARM, {"ipv6": True}, True),
        (SWARM, {"options": {"com.docker.network.bridge.name": "shop0"}}, True),
        (SWARM, {"encrypted": True}, False),
        (CONSUL, {"encrypted": True}, True),
        ("routed", {"ipv6": True}, False),
    ],
)
def test_project_network_is_refused_a_setting_that_the_backend_lacks(backend, settings, is_refused):
    facts = Site(inventory_of(2)).facts()
    network = WantedNetwork(
        "shop_default",
        "overlay",
        facts.fleet.names,
        (),
        labels={COMPOSE_LABEL: "shop"},
        **settings,
    )
    facts = facts.with_fleet(replace(facts.fleet, backend=backend, networks=(network,)))
    assert ("networks.feature" in {f.check for f in check_declared_networks(facts, {})}) == is_refused


def list_finding_lines(world):
    return [
        (f.host, f.line)
        for f in check_declared_networks(world.facts().with_fleet(world.settled_fleet()), world.parents)
    ]


def test_preflight_has_no_findings_on_healthy_hosts():
    assert (
        list_finding_lines(
            SimulatedFleet({"lan": LAN, "shop": {"driver": "bridge", "subnets": ["10.77.0.0/24"]}})
        )
        == []
    )


@pytest.mark.parametrize(
    ("change", "told"),
    [
        (
            {"interfaces": {"eth1": ParentInterface("eth1", True, 1500)}},
            "error: network lan: there is no interface eth0 -> name one of eth1 by `parent` or `parents`",
        ),
        (
            {"interfaces": {"eth0": ParentInterface("eth0", False, 1500)}},
            "error: network lan: eth0 is down -> `ip link set eth0 up` there",
        ),
        (
            {"interfaces": {"eth0": ParentInterface("eth0", True, 1500, bridge="br0")}},
            "error: network lan: eth0 is a port of the bridge br0, which takes all its frames -> "
            "name br0 as the parent",
        ),
        (
            {"interfaces": {"eth0": ParentInterface("eth0", True, 1500, wireless=True)}},
            "error: network lan: eth0 is wireless, and access points take only frames with its own "
            "MAC -> use `driver: ipvlan`: its containers share the MAC of the parent",
        ),
        (
            {"lacks": {"macvlan": "Error: Unknown device type."}},
            "error: network lan: its kernel can't create macvlan interfaces: Error: Unknown device type. -> "
            "`modprobe macvlan` there, or a kernel that has it",
        ),
        (
            {"machine": "vmware"},
            "warning: network lan: it is a virtual machine of vmware, which may drop frames of other MACs: "
            "containers could not reach other hosts then; the proof measures it -> its port group needs "
            "promiscuous mode, MAC address changes and forged transmits; or `driver: ipvlan`",
        ),
    ],
)
def test_unsuitable_parent_interface_is_reported_with_fix(change, told):
    world = SimulatedFleet({"lan": LAN})
    world.parents["host2"] = replace(world.parents["host2"], **change)
    assert list_finding_lines(world) == [("host2", told)]


def test_missing_ipvlan_and_vlan_kernel_support_are_both_reported():
    world = SimulatedFleet({"lan": LAN | {"vlan": 50, "driver": "ipvlan"}}, hosts=1)
    world.parents["host1"] = replace(
        world.parents["host1"], lacks=dict.fromkeys(("ipvlan", "vlan"), "Error: Unknown device type.")
    )
    assert [told for _, told in list_finding_lines(world)] == [
        "error: network lan: its kernel can't create ipvlan interfaces: Error: Unknown device type. -> "
        "`modprobe ipvlan` there, or a kernel that has it",
        "error: network lan: its kernel can't create vlan interfaces: Error: Unknown device type. -> "
        "`modprobe 8021q` there, or a kernel that has it",
    ]


def test_macvlan_parent_interfaces_with_different_mtus_across_hosts_are_an_error():
    world = SimulatedFleet({"lan": LAN})
    world.parents["host2"] = ParentFacts({"eth0": ParentInterface("eth0", True, 9000)})
    assert list_finding_lines(world) == [
        (
            "",
            "error: network lan: its parents have different MTUs: eth0 of host1 has 1500, eth0 of host2 has "
            "9000: larger packets are lost silently: nothing on the wire splits them -> give all of them "
            "the same with `ip link set INTERFACE mtu BYTES`",
        )
    ]


def test_macvlan_parent_interface_used_by_another_docker_network_is_an_error():
    world = SimulatedFleet({"lan": LAN}, hosts=1)
    world.make("host1", "theirs", driver="macvlan", Options={"parent": "eth0"})
    assert list_finding_lines(world) == [
        (
            "host1",
            "error: network lan: eth0 is the parent of the docker network theirs, and an engine can have "
            "only one network on each -> give it another parent or a `vlan:`, or `docker network rm theirs` "
            "there",
        )
    ]


def test_host_address_inside_container_range_is_error():
    lan = LAN | {"subnets": [{"subnet": "10.0.0.0/24", "slots": 4, "gateway": "10.0.0.254"}]}
    world = SimulatedFleet({"lan": lan})
    assert list_finding_lines(world)[0] == (
        "host1",
        "error: network lan: 10.0.0.11 of eth0 is in the range 10.0.0.0/26 that host1 gives to containers -> "
        "give a `range` without it, or name it under `reserved`",
    )
    lan["subnets"][0]["range"] = "10.0.0.64/26"
    assert list_finding_lines(world) == []


def test_bridge_subnet_overlapping_host_route_is_error():
    world = SimulatedFleet({"shop": {"driver": "bridge", "subnets": ["10.0.0.0/16"]}}, hosts=1)
    assert list_finding_lines(world) == [
        (
            "host1",
            "error: network shop: its subnet 10.0.0.0/16 overlaps the route to 10.0.0.0/24 on eth0 -> "
            "choose another subnet",
        )
    ]


def test_dotted_network_name_is_reported_only_for_swarm():
    world = SimulatedFleet({"shop.db": {"driver": "overlay", "subnets": ["10.77.0.0/24"]}})
    fleet = world.settled_fleet()
    for backend, names in ((SWARM, ["networks.name"]), (CONSUL, [])):
        facts = world.facts().with_fleet(replace(fleet, backend=backend))
        assert [finding.check for finding in check_declared_networks(facts, world.parents)] == names
