"""Which nodes of a swarm are hosts of a fleet, which were, and which are somebody else's."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import deployed

from overweave.backends.swarm.nodes import foreign_nodes, hosts_by_node, lost_nodes
from overweave.remote.facts.absent import Absent
from overweave.remote.facts.swarm.nodes import SwarmFacts, SwarmMembership


def facts(*, names=("host1", "host2"), **changes):
    """Those of two hosts, with another node ``old`` in their swarm that is host2's but for the changes."""
    site = deployed(inventory_of(2, backend="swarm", store={}))
    for box, name in zip(site.boxes.values(), names, strict=True):
        box.hostname = name
    seen = site.facts()
    nodes = {
        id_: replace(node, name={"n1": names[0], "n2": names[1]}[id_])
        for id_, node in seen.swarm.nodes.items()
    }
    old = replace(nodes["n2"], id="old", **changes)
    return replace(seen, swarm=SwarmFacts({**nodes, "old": old}))


@pytest.mark.parametrize(
    ("changes", "is_stale"),
    [
        ({}, True),  # it has just left, and is ready to the managers for some seconds more
        ({"state": "down"}, True),
        ({"state": "down", "address": "10.0.0.99"}, False),  # it may be a namesake that was not named here
        ({"address": "10.0.0.99"}, False),
        ({"state": "down", "name": "elsewhere"}, False),
        ({"state": "down", "address": "10.0.0.99", "names": ("ubuntu", "ubuntu")}, False),
        ({"state": "down", "names": ("ubuntu", "ubuntu")}, True),
    ],
)
def test_what_a_host_was_before_is_known_by_its_name_and_address(changes, is_stale):
    found = facts(**changes)
    assert [node.id for node in lost_nodes(found)] == ["old"] * is_stale
    assert [node.id for node in foreign_nodes(found)] == ["old"] * (not is_stale)


def test_a_host_that_is_locked_is_the_node_at_its_address():
    found = facts(address="10.0.0.99", name="elsewhere")
    host = found.hosts["host2"]
    locked = replace(host, engine=replace(host.engine, member=SwarmMembership(state="locked")))
    assert hosts_by_node(replace(found, hosts={**found.hosts, "host2": locked})) == {
        "n1": "host1",
        "n2": "host2",
    }


def test_a_host_without_an_engine_is_in_no_swarm():
    host = Site(inventory_of(1)).facts().hosts["host1"]
    assert replace(host, engine=Absent("no Docker")).member == SwarmMembership()
