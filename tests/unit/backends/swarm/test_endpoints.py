"""Ports and addresses of a swarm that somebody else began on host1."""

from dataclasses import replace
from datetime import UTC, datetime
from ipaddress import IPv4Interface

import pytest
from tests.golden.site import Site, inventory_of
from tests.unit.overlay.preflight.test_nodes import SWARM, begun

from overweave.backends.swarm.deploy import deployment
from overweave.backends.swarm.endpoints import routers
from overweave.overlay.preflight.needed_ports import listens
from overweave.remote.facts.interfaces import Interface
from overweave.remote.facts.swarm.certificate import NodeCertificate
from overweave.remote.steps import JoinSwarm

NOW = datetime.now(UTC)


@pytest.fixture
def facts():
    site = Site(inventory_of(2, **SWARM))
    begun(site, "host1")
    return site.facts()


def with_host(facts, name, **changes):
    return replace(facts, hosts=facts.hosts | {name: replace(facts.hosts[name], **changes)})


def with_member(facts, **changes):
    engine = facts.hosts["host1"].engine
    return with_host(facts, "host1", engine=replace(engine, member=replace(engine.member, **changes)))


def with_second_card(facts, number):
    old, card = facts.hosts[f"host{number}"].interfaces, (IPv4Interface(f"10.7.0.{number}/24"),)
    new = replace(old, all=(*old.all, Interface("eth1", 1500, card)))
    return with_host(facts, f"host{number}", interfaces=new)


def join(facts):
    (step,) = (step for step in deployment(facts).steps if isinstance(step, JoinSwarm))
    return step


def test_the_managers_own_port_is_tested_and_taken(facts):
    facts = with_member(facts, remotes=("10.0.0.11:4000",))
    assert [listen.port.number for listen in listens(facts)["host1"]] == [7946, 7946, 4000]
    assert (join(facts).port, join(facts).remotes) == (4000, ("10.0.0.11:4000",))


def test_a_host_joins_both_networks_of_a_swarm_that_has_two(facts):
    facts = with_second_card(with_second_card(facts, 1), 2)
    facts = with_host(facts, "host1", node_certificate=NodeCertificate(NOW, NOW, NOW, data_path="10.7.0.1"))
    assert str(join(facts)) == "join the swarm at 10.0.0.12 (VXLAN at 10.7.0.2) as a worker"


def test_a_public_address_that_a_node_lacks_is_its_routers_and_a_private_one_is_lost(facts):
    assert routers(with_member(facts, address="192.88.99.1")) == {"host1": "192.88.99.1"}
    assert routers(with_member(facts, address="10.0.0.99")) == routers(facts) == {}
