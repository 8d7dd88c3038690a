"""Tests of how swarm nodes are classified: hosts of the fleet, stale records, or foreign nodes."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.swarm.nodes import list_foreign_nodes, list_former_nodes, map_nodes_to_hosts
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.swarm.nodes import SwarmFacts, SwarmMembership


def make_facts_with_old_node(*, names=("host1", "host2"), **changes):
    """Return the facts of two hosts whose swarm has an extra node "old": a copy of host2's with
    ``changes``."""
    site = make_deployed_site(inventory_of(2, backend="swarm", store={}))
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
def test_stale_node_is_recognized_by_name_and_address(changes, is_stale):
    found = make_facts_with_old_node(**changes)
    assert [node.id for node in list_former_nodes(found)] == (["old"] if is_stale else [])
    assert [node.id for node in list_foreign_nodes(found)] == ([] if is_stale else ["old"])


def test_locked_host_is_matched_to_node_by_address():
    found = make_facts_with_old_node(address="10.0.0.99", name="elsewhere")
    host = found.hosts["host2"]
    locked = replace(host, engine=replace(host.engine, member=SwarmMembership(state="locked")))
    assert map_nodes_to_hosts(replace(found, hosts={**found.hosts, "host2": locked})) == {
        "n1": "host1",
        "n2": "host2",
    }


def test_host_without_engine_has_empty_swarm_membership():
    host = Site(inventory_of(1)).facts().hosts["host1"]
    assert replace(host, engine=Absent("no Docker")).member == SwarmMembership()
