"""Tests of an existing swarm that a user initialized on host1 at an IPv6 address."""

from dataclasses import replace
from ipaddress import IPv6Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import init_foreign_swarm

from overweave.backends.swarm.deploy import plan_deployment
from overweave.backends.swarm.preflight.swarm_nodes import check_node_addresses
from overweave.checks.preflight.network import check_network_attributes
from overweave.checks.preflight.path_quality import check_mtu_fits_ipv6, compute_required_path_mtu
from overweave.core.declared_networks import OVERLAY, WantedNetwork
from overweave.core.model import MTU_OPTION, Tunnel
from overweave.deploy.declared.spec import build_create_body
from overweave.network.planning.network import (
    build_network_spec,
    choose_extra_network_mtu,
    compute_container_mtu,
    list_network_differences,
)
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.net.interfaces import Interface
from overweave.remote.facts.swarm.nodes import Node, SwarmMembership
from overweave.remote.steps import JoinSwarm

OLD, NEW = "28.5.2", "29.10.0"


def make_ipv6_swarm_facts(version=OLD, advertise=None, second_version=None, **settings):
    site = Site(inventory_of(2, backend="swarm", store={}, **settings))
    init_foreign_swarm(site, "host1")
    site.boxes["host1"].member |= {"address": "fd00::1", "remotes": ("[fd00::1]:2377",)}
    facts, hosts = site.facts(), {}
    for number, (name, host) in enumerate(facts.hosts.items(), 1):
        added = Interface("eth6", 1500, (), (IPv6Interface(f"fd00::{number}/64"),))
        interfaces = replace(host.interfaces, all=(*host.interfaces.all, added))
        engine = replace(host.engine, version=second_version if second_version and number == 2 else version)
        hosts[name] = replace(host, interfaces=interfaces, engine=engine)
    first, second = facts.fleet.hosts
    fleet = replace(facts.fleet, hosts=(first, replace(second, advertise=advertise)))
    return replace(facts, fleet=fleet, hosts=hosts)


def test_host_joins_ipv6_swarm_at_ipv6_address():
    (step,) = (step for step in plan_deployment(make_ipv6_swarm_facts()).steps if isinstance(step, JoinSwarm))
    assert (step.address, step.data_path, step.remotes) == ("fd00::2", "fd00::2", ("[fd00::1]:2377",))
    assert SwarmMembership(remotes=step.remotes).managers == {"fd00::1": 2377}


def test_overlay_mtu_leaves_room_for_ipv6_header_and_too_large_ingress_mtu_is_reported():
    assert build_network_spec(make_ipv6_swarm_facts())["Options"] == {MTU_OPTION: "1480"}
    (finding,) = check_mtu_fits_ipv6(make_ipv6_swarm_facts())
    assert finding.seen.startswith("containers on ingress have the MTU 1450, which is 20 bytes too much")


def add_overlay(facts, option, name="overweave"):
    """Return the facts with an overlay that has this MTU option, and that overlay."""
    host = facts.hosts["host1"]
    network = replace(
        host.network("ingress"),
        name=name,
        subnets=(str(facts.fleet.network.subnet),),
        options={MTU_OPTION: str(option)},
        attachable=True,
    )
    host = replace(host, engine=replace(host.engine, networks=(*host.networks, network)))
    return replace(facts, hosts={**facts.hosts, "host1": host}), network


@pytest.mark.parametrize(
    ("versions", "option", "inside"),
    [((OLD, "29.9.3"), 1480, 1430), ((OLD, NEW), 1480, 1410), ((NEW, "29.10.2"), 1500, 1430)],
)
def test_new_overlay_leaves_room_for_ipv6_only_if_an_engine_does_not(versions, option, inside):
    facts = make_ipv6_swarm_facts(versions[0], second_version=versions[1])
    assert build_network_spec(facts)["Options"] == {MTU_OPTION: str(option)}
    facts, network = add_overlay(facts, option)
    assert (compute_container_mtu(network, facts), compute_required_path_mtu(facts)) == (inside, 1500)


def test_older_node_outside_the_run_needs_room_too():
    facts = make_ipv6_swarm_facts(NEW)
    stranger = Node("other", "host9", "worker", "active", "ready", "fd00::9", engine=OLD)
    facts = replace(facts, swarm=replace(facts.swarm, nodes={**facts.nodes, "other": stranger}))
    assert build_network_spec(facts)["Options"] == {MTU_OPTION: "1480"}


@pytest.mark.parametrize("given", [{}, {"mtu": 1500}])
def test_overlays_from_before_an_upgrade_stay(given):
    facts, main = add_overlay(make_ipv6_swarm_facts(NEW, network=given), 1480)
    assert list_network_differences(facts, main) == []
    assert compute_container_mtu(main, facts) == 1410
    facts, _ = add_overlay(facts, 1480, "further")
    wanted = WantedNetwork("further", OVERLAY, facts.fleet.names, **given)
    assert build_create_body(wanted, "host1", facts)["Options"] == {MTU_OPTION: "1480"}


def test_uncapped_further_overlay_from_before_an_upgrade_stays():
    facts, _ = add_overlay(add_overlay(make_ipv6_swarm_facts(NEW), 1380)[0], 1480, "further")
    assert choose_extra_network_mtu(facts, "further") == 1480


@pytest.mark.parametrize(("second", "differences"), [(NEW, []), (OLD, ["MTU 1500, wanted 1480"])])
def test_overlay_without_room_is_right_only_for_new_engines(second, differences):
    facts, main = add_overlay(make_ipv6_swarm_facts(NEW, second_version=second), 1500)
    assert list_network_differences(facts, main) == differences


def test_older_host_that_would_need_a_new_overlay_is_offered_an_upgrade():
    facts, _ = add_overlay(make_ipv6_swarm_facts(NEW, second_version=OLD), 1500)
    (finding,) = check_network_attributes(facts)
    assert finding.fix.startswith("upgrade host2 to Docker 29.10; or ")


def test_new_engines_get_no_advice_and_mixed_ones_are_told_what_is_lost():
    assert not [*check_mtu_fits_ipv6(make_ipv6_swarm_facts(NEW))]
    mixed, ingress = check_mtu_fits_ipv6(make_ipv6_swarm_facts(NEW, second_version=OLD))
    assert (mixed.check, ingress.check) == ("engine.mtu", "network.mtu")
    assert "containers on host2 get" in mixed.seen


@pytest.mark.parametrize(
    ("how", "expected"),
    [
        ({}, []),
        ({"version": "24.0.9"}, [("engine.ipv6", "host1"), ("engine.ipv6", "host2")]),
        ({"advertise": "10.0.0.12"}, [("swarm.family", "host2")]),
    ],
)
def test_old_engines_and_mixed_families_are_refused(how, expected):
    assert [
        (finding.check, finding.host) for finding in check_node_addresses(make_ipv6_swarm_facts(**how))
    ] == expected


def test_encrypted_tunnel_is_refused_on_ipv6_swarm():
    facts = make_ipv6_swarm_facts()
    _, (refusal,) = choose_underlay_addresses(replace(facts, fleet=replace(facts.fleet, tunnel=Tunnel())))
    assert refusal.message.endswith("the encrypted tunnel supports only IPv4")
