"""Which hosts have lost their place in a swarm, and which are none of a repair's business."""

from dataclasses import replace

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import deployed
from tests.unit.backends.swarm.test_endpoints import SWARM, with_host

from overweave.backends.swarm.rejoin import make_note
from overweave.backends.swarm.strays import Kind, strays
from overweave.core.errors import Refused
from overweave.remote.facts.swarm.nodes import SwarmMembership


@pytest.fixture
def facts():
    return deployed(inventory_of(3, **SWARM, swarm={"managers": 1})).facts()


def as_member(facts, member, **more):
    return with_host(facts, "host2", engine=replace(facts.hosts["host2"].engine, member=member), **more)


def kinds(facts):
    return [(stray.host, stray.kind, [node.id for node in stray.records]) for stray in strays(facts)]


def test_only_a_host_that_was_deployed_has_left(facts):
    assert kinds(facts) == []
    assert kinds(as_member(facts, SwarmMembership())) == [("host2", Kind.LEFT, ["n2"])]
    assert kinds(as_member(facts, SwarmMembership(), before=None)) == []


def test_a_node_of_another_swarm_is_left_there(facts):
    unknown = SwarmMembership("active", "other", "10.0.0.12", remotes=("10.9.9.9:2377",))
    assert kinds(as_member(facts, unknown)) == []
    removed = replace(unknown, remotes=("10.0.0.11:2377",))
    assert kinds(as_member(facts, removed)) == [("host2", Kind.CUT_OFF, [])]


def test_a_second_record(facts):
    nodes = {**facts.swarm.nodes, "old": replace(facts.node("host2"), id="old", state="down")}
    assert kinds(replace(facts, swarm=replace(facts.swarm, nodes=nodes))) == [("host2", Kind.TWICE, ["old"])]


def test_the_clone_is_the_one_without_the_address_and_never_takes_the_originals_node(facts):
    facts = as_member(facts, facts.hosts["host3"].engine.member)
    assert kinds(facts) == [("host2", Kind.CLONE, [])]
    with pytest.raises(Refused, match="it is a clone of host3"):
        make_note(facts, "host2", {})
