"""Machines of a swarm that all have one host name: each is known by its id, or by its address."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.test_plans import IN_A_SWARM, deployed, inventory_of
from tests.unit.overlay.doctor.swarmed import SwarmOverlay

from overweave.backends.swarm import leave as leave_swarm
from overweave.backends.swarm import nodes as swarm_nodes
from overweave.core.errors import Refused


def ubuntus():
    """Three hosts in a swarm, all called ubuntu."""
    overlay = SwarmOverlay(managers=1)
    for number, box in enumerate(overlay.site.boxes.values(), 1):
        box.hostname = "ubuntu"
        overlay.nodes[number] = {"name": "ubuntu"}
    return overlay


def test_a_node_of_a_host_that_was_not_named_is_nobodys_old_one():
    made = deployed(inventory_of(2, **IN_A_SWARM))
    for box in made.boxes.values():
        box.hostname = "ubuntu"
    made.nodes = {id_: its | {"name": "ubuntu"} for id_, its in made.nodes.items()}
    made.nodes |= {"x": {"name": "ubuntu", "role": "worker", "address": "10.9.9.9", "gone": True}}
    made.wanted = inventory_of(1, **IN_A_SWARM)
    facts = made.facts()
    facts = replace(facts, hosts={"host1": facts.hosts["host1"]})
    assert swarm_nodes.lost_nodes(facts) == [], "its host is off, and comes back"


def test_a_host_that_leaves_takes_its_own_node_along():
    overlay = ubuntus()
    made = leave_swarm.leave(overlay.live(), "host2", disconnect=True)
    own = overlay.site.boxes["host2"].member["node"]
    assert [step.node for step in made.steps if hasattr(step, "node")] == [own]


def test_of_two_dead_namesakes_the_address_has_to_be_given():
    overlay = ubuntus()
    overlay.nodes[2] |= {"state": "down"}
    overlay.nodes[3] |= {"state": "down"}
    live = overlay.live()
    with pytest.raises(Refused) as caught:
        leave_swarm.remove_dead(live, "ubuntu", "")
    assert caught.value.message == ("several nodes called ubuntu don't answer: at 10.0.0.12, 10.0.0.13")
    made, address = leave_swarm.remove_dead(live, "ubuntu", "10.0.0.13")
    assert address == "10.0.0.13"
    assert [step.node for step in made.steps] == [overlay.site.boxes["host3"].member["node"]]
