"""The wanted network's spec, and how an existing network's differences from it are described."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.golden.site import Site, inventory_of

from overweave.core.model import MTU_OPTION, Network
from overweave.network.planning.network import (
    build_network_spec,
    compute_container_mtu,
    compute_needed_underlay_mtu,
    list_network_differences,
)
from overweave.network.underlay.addresses import get_vxlan_port
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.swarm.nodes import SwarmMembership


def make_site(mtus=(1500, 1500), **network):
    new_site = Site(inventory_of(len(mtus), network={"name": "blue", "subnet": "10.50.0.0/24", **network}))
    for mtu, box in zip(mtus, new_site.boxes.values(), strict=True):
        box.interfaces = {"eth0": [mtu, f"{box.address}/24"]}
    return new_site


@pytest.mark.parametrize(
    ("wanted", "member", "port"),
    [
        ({}, {}, 4789),
        ({"backend": "swarm", "store": {}}, {}, 4789),
        ({"backend": "swarm", "store": {}, "swarm": {"port": 4790}}, {}, 4790),
        ({"backend": "swarm", "store": {}, "swarm": {"port": 4790}}, {"cluster": "c", "port": 4791}, 4791),
        ({"backend": "swarm", "store": {}, "swarm": {"port": 4790}}, {"cluster": "c"}, 4789),
        ({"backend": "swarm", "store": {}, "swarm": {"port": 4790}}, {"state": "active"}, 4790),
        ({"store": {}, "backend": "consul"}, {"cluster": "c", "port": 4791}, 4789),
    ],
)
def test_vxlan_port_comes_from_existing_swarm_else_from_inventory(wanted, member, port):
    fake_site = Site(inventory_of(2, **wanted))
    facts = fake_site.facts()
    host2 = facts.hosts["host2"]
    hosts = {
        **facts.hosts,
        "host2": replace(host2, engine=replace(host2.engine, member=SwarmMembership(**member))),
    }
    assert get_vxlan_port(replace(facts, hosts=hosts)) == port


@pytest.mark.parametrize(
    ("mtus", "network", "options"),
    [
        ((1500, 1500), {}, {}),
        ((1500, 1450), {}, {MTU_OPTION: "1450"}),
        ((9000, 9000), {}, {MTU_OPTION: "9000"}),
        ((9000, 9000), {"mtu": 1500}, {}),
        ((1500, 1500), {"mtu": 1280}, {MTU_OPTION: "1280"}),
        ((1500, 1500), {"options": {"x": "1"}}, {"x": "1"}),
    ],
)
def test_network_mtu_defaults_to_smallest_underlay_mtu(mtus, network, options):
    fake_site = make_site(mtus, **network)
    assert build_network_spec(fake_site.facts()) == {
        "Name": "blue",
        "Driver": "overlay",
        "CheckDuplicate": True,
        "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.50.0.0/24"}]},
        "Options": options,
    }


def make_network(driver="overlay", scope="global", subnets=("10.50.0.0/24",), **options):
    return NetworkFact("id", "blue", driver, scope, subnets, options)


def test_container_mtu_is_network_mtu_minus_vxlan_overhead():
    assert compute_container_mtu(make_network()) == 1450
    assert compute_container_mtu(make_network(**{MTU_OPTION: "9000"})) == 8950
    assert compute_needed_underlay_mtu(make_network(**{MTU_OPTION: "9000"})) == 9000


def test_encrypted_network_mtu_leaves_room_for_esp():
    """The expected values follow libnetwork's maxMTU()."""
    assert compute_container_mtu(make_network(encrypted="")) == 1424
    assert compute_container_mtu(make_network(**{MTU_OPTION: "1400", "encrypted": ""})) == 1324
    assert compute_container_mtu(make_network(**{MTU_OPTION: "1402", "encrypted": ""})) == 1324
    assert compute_needed_underlay_mtu(make_network(encrypted="")) == 1500


BRIDGE_MISMATCH = "driver bridge (local), wanted overlay (global)"
SWARM_SCOPE_MISMATCH = "driver overlay (swarm), wanted overlay (global)"


@pytest.mark.parametrize(
    ("network", "differences"),
    [
        (make_network(), []),
        (make_network(**{MTU_OPTION: "1500"}), []),
        (make_network(**{"com.docker.network.driver.overlay.vxlanid_list": "256"}), []),
        (make_network("bridge", "local"), [BRIDGE_MISMATCH]),
        (make_network(scope="swarm"), [SWARM_SCOPE_MISMATCH]),
        (make_network(subnets=("10.51.0.0/24",)), ["subnets 10.51.0.0/24, wanted 10.50.0.0/24"]),
        (make_network(subnets=()), ["subnets none, wanted 10.50.0.0/24"]),
        (
            make_network(subnets=("10.50.0.0/24", "10.1.0.0/24")),
            ["subnets 10.50.0.0/24, 10.1.0.0/24, wanted 10.50.0.0/24"],
        ),
        (make_network(**{MTU_OPTION: "9000"}), ["MTU 9000, wanted 1500"]),
        # One host of 1450 has left since: it works as before.
        (make_network(**{MTU_OPTION: "1450"}), []),
        (make_network(b="1", a="2"), ["option a 2, wanted unset", "option b 1, wanted unset"]),
    ],
)
def test_existing_network_is_compared_with_inventory_by_driver_scope_subnet_and_options(network, differences):
    fake_site = make_site()
    assert list_network_differences(fake_site.facts(), network) == differences


GLOBAL_SCOPE_MISMATCH = "driver overlay (global), wanted overlay (swarm)"


@pytest.mark.parametrize(
    ("network", "differences"),
    [
        (replace(make_network(scope="swarm"), attachable=True), []),
        (make_network(scope="swarm"), ["attachable no, wanted yes"]),
        (
            make_network(scope="swarm", subnets=("10.51.0.0/24",)),
            ["subnets 10.51.0.0/24, wanted 10.50.0.0/24", "attachable no, wanted yes"],
        ),
        (replace(make_network(), attachable=True), [GLOBAL_SCOPE_MISMATCH]),
        (make_network("bridge", "local"), ["driver bridge (local), wanted overlay (swarm)"]),
        (
            replace(make_network(scope="swarm", encrypted=""), attachable=True),
            ["encrypted yes, wanted no"],
        ),
    ],
)
def test_existing_swarm_network_must_be_attachable_and_swarm_scoped(network, differences):
    fake_site = make_site()
    fake_site.wanted |= {"backend": "swarm", "store": {}}
    assert list_network_differences(fake_site.facts(), network) == differences


def test_network_spec_is_attachable_in_swarm():
    fake_site = make_site()
    assert "Attachable" not in build_network_spec(fake_site.facts())
    plain = build_network_spec(fake_site.facts())
    fake_site.wanted |= {"backend": "swarm", "store": {}}
    assert build_network_spec(fake_site.facts()) == plain | {"Attachable": True}


def test_existing_network_with_smaller_mtu_than_inventory_sets_is_reported_as_different():
    fake_site = make_site(mtu=1500)
    differences = list_network_differences(fake_site.facts(), make_network(**{MTU_OPTION: "1450"}))
    assert differences == ["MTU 1450, wanted 1500"]


def test_missing_network_option_is_reported_as_difference():
    fake_site = make_site(options={"x": "1"})
    assert list_network_differences(fake_site.facts(), make_network()) == ["option x unset, wanted 1"]


def test_default_network_has_expected_name_and_subnet():
    assert Network() == Network("overweave", IPv4Network("10.211.0.0/16"), None, {})
