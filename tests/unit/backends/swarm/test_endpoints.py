"""Tests of the ports and addresses of an existing swarm that a user initialized on host1."""

from dataclasses import replace
from datetime import UTC, datetime
from ipaddress import IPv4Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.backends.swarm.preflight.test_swarm_nodes import SWARM, init_foreign_swarm

from overweave.backends.swarm.deploy import plan_deployment
from overweave.backends.swarm.endpoints import find_nat_addresses
from overweave.network.required_ports import plan_port_listeners
from overweave.remote.facts.net.interfaces import Interface
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.steps import JoinSwarm

NOW = datetime.now(UTC)


@pytest.fixture
def facts():
    site = Site(inventory_of(2, **SWARM))
    init_foreign_swarm(site, "host1")
    return site.facts()


def replace_host_facts(facts, name, **changes):
    return replace(facts, hosts=facts.hosts | {name: replace(facts.hosts[name], **changes)})


def replace_host1_membership(facts, **changes):
    engine = facts.hosts["host1"].engine
    return replace_host_facts(
        facts, "host1", engine=replace(engine, member=replace(engine.member, **changes))
    )


def add_second_interface(facts, number):
    old, addresses = facts.hosts[f"host{number}"].interfaces, (IPv4Interface(f"10.7.0.{number}/24"),)
    new = replace(old, all=(*old.all, Interface("eth1", 1500, addresses)))
    return replace_host_facts(facts, f"host{number}", interfaces=new)


def find_join_step(facts):
    (step,) = (step for step in plan_deployment(facts).steps if isinstance(step, JoinSwarm))
    return step


def test_custom_manager_port_is_checked_and_used_for_join(facts):
    facts = replace_host1_membership(facts, remotes=("10.0.0.11:4000",))
    assert [listen.port.number for listen in plan_port_listeners(facts)["host1"]] == [7946, 7946, 4000]
    assert (find_join_step(facts).port, find_join_step(facts).remotes) == (4000, ("10.0.0.11:4000",))


def test_join_uses_separate_data_path_network_of_swarm(facts):
    facts = add_second_interface(add_second_interface(facts, 1), 2)
    facts = replace_host_facts(
        facts, "host1", node_certificate=NodeCertificate(NOW, NOW, NOW, data_path="10.7.0.1")
    )
    assert str(find_join_step(facts)) == "join the swarm at 10.0.0.12 (VXLAN at 10.7.0.2) as a worker"


def test_nonlocal_node_address_counts_as_nat_router_only_if_public(facts):
    assert find_nat_addresses(replace_host1_membership(facts, address="192.88.99.1")) == {
        "host1": "192.88.99.1"
    }
    assert (
        find_nat_addresses(replace_host1_membership(facts, address="10.0.0.99"))
        == find_nat_addresses(facts)
        == {}
    )
