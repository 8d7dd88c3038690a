"""Machines of a swarm that all have one host name: each is known by its id, or by its address."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.test_plans import SWARM_SETTINGS, inventory_of, make_deployed_site
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.backends.swarm import leave as leave_swarm
from overweave.backends.swarm import nodes as swarm_nodes
from overweave.core.errors import Refused


def make_same_hostname_swarm():
    """Three hosts in a swarm, all called ubuntu."""
    overlay = SwarmOverlay(managers=1)
    for number, box in enumerate(overlay.site.boxes.values(), 1):
        box.hostname = "ubuntu"
        overlay.nodes[number] = {"name": "ubuntu"}
    return overlay


def test_down_node_outside_inventory_is_not_deemed_stale_for_sharing_a_hostname():
    site = make_deployed_site(inventory_of(2, **SWARM_SETTINGS))
    for box in site.boxes.values():
        box.hostname = "ubuntu"
    site.nodes = {id_: node | {"name": "ubuntu"} for id_, node in site.nodes.items()}
    site.nodes |= {"x": {"name": "ubuntu", "role": "worker", "address": "10.9.9.9", "gone": True}}
    site.wanted = inventory_of(1, **SWARM_SETTINGS)
    facts = site.facts()
    facts = replace(facts, hosts={"host1": facts.hosts["host1"]})
    assert swarm_nodes.list_former_nodes(facts) == [], "its host is off, and comes back"


def test_leaving_host_removes_only_own_node_despite_shared_hostname():
    overlay = make_same_hostname_swarm()
    plan = leave_swarm.plan_host_removal(overlay.live(), "host2", disconnect=True)
    node_id = overlay.site.boxes["host2"].member["node"]
    assert [step.node for step in plan.steps if hasattr(step, "node")] == [node_id]


def test_removing_dead_node_with_ambiguous_hostname_requires_address():
    overlay = make_same_hostname_swarm()
    overlay.nodes[2] |= {"state": "down"}
    overlay.nodes[3] |= {"state": "down"}
    live = overlay.live()
    with pytest.raises(Refused) as caught:
        leave_swarm.plan_dead_host_removal(live, "ubuntu", "")
    assert caught.value.message == ("several nodes called ubuntu don't answer: at 10.0.0.12, 10.0.0.13")
    plan, address = leave_swarm.plan_dead_host_removal(live, "ubuntu", "10.0.0.13")
    assert address == "10.0.0.13"
    assert [step.node for step in plan.steps] == [overlay.site.boxes["host3"].member["node"]]
