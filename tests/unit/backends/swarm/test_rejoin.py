"""A node leaves its swarm and joins it with another address."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import deployed

from overweave.backends.swarm.rejoin import make_note, rejoin
from overweave.core.errors import Refused
from overweave.remote.steps import (
    FinishBoot,
    InstallUnit,
    RemoveContainer,
    RemoveFile,
    RemoveNode,
    RunContainer,
    WriteFile,
)

AROUND = (FinishBoot, InstallUnit, RemoveContainer, RemoveFile, RemoveNode, RunContainer, WriteFile)


def moved(name, managers, *, keeps_old=True):
    site = deployed(inventory_of(3, backend="swarm", store={}, swarm={"managers": managers}))
    box = site.boxes[name]
    box.interfaces = {"eth0": [1500, "10.0.0.99/24", *[f"{box.address}/24"] * keeps_old]}
    box.reached_at = "10.0.0.99"
    return site.facts()


def steps(facts, name):
    plan = rejoin(facts, name, make_note(facts, name, {"web": {"overweave": {}}}))
    assert isinstance(plan.steps[0], WriteFile)
    assert isinstance(plan.steps[-1], RemoveFile)
    return [f"{step.host}: {step}" for step in plan.steps if not isinstance(step, AROUND)]


def with_down(facts, name):
    node = replace(facts.node(name), state="down")
    return replace(facts, swarm=replace(facts.swarm, nodes={**facts.swarm.nodes, node.id: node}))


def test_a_manager_is_a_worker_before_it_leaves():
    assert steps(moved("host2", 3, keeps_old=False), "host2") == [
        "host1: make host2 a worker of the swarm",
        "host2: leave the swarm",
        "host2: join the swarm at 10.0.0.99 as a manager",
        "host2: connect web to overweave again",
    ]


def test_the_old_node_holds_the_addresses_until_the_new_one_has_its_own_on_every_network():
    facts = moved("host2", 1)
    plan = rejoin(facts, "host2", make_note(facts, "host2", {"web": {"shop": {}}}))
    kinds = " ".join(type(step).__name__ for step in plan.steps)
    assert "RunContainer ConnectContainer RemoveNode ReconnectContainer LeaveNetwork" in kinds


def test_the_only_manager_has_a_stand_in():
    assert steps(moved("host1", 1), "host1") == [
        "host1: make host2 a manager of the swarm",
        "host2: make host1 a worker of the swarm",
        "host1: leave the swarm",
        "host1: join the swarm at 10.0.0.99 as a manager",
        "host1: connect web to overweave again",
        "host1: make host2 a worker of the swarm",
    ]


def test_nothing_begins_that_would_cost_the_swarm_its_leader_or_a_node():
    for facts, why in (
        (moved("host1", 1, keeps_old=False), "the nodes look for it at 10.0.0.11"),
        (with_down(moved("host1", 1), "host3"), "host3 would not learn where it is"),
        (with_down(moved("host1", 3), "host3"), "the other managers have no majority without it"),
    ):
        with pytest.raises(Refused, match=why):
            make_note(facts, "host1", {})


def test_the_only_manager_never_leaves_if_its_stand_in_is_gone():
    facts = moved("host1", 1)
    with pytest.raises(Refused, match="no other manager was named"):
        rejoin(facts, "host1", replace(make_note(facts, "host1", {}), stand_in="gone"))


def test_a_note_never_removes_the_node_of_another_host():
    facts = moved("host2", 3)
    with pytest.raises(Refused, match="is about the node of host1"):
        rejoin(facts, "host2", make_note(facts, "host1", {}))


def test_a_host_without_the_anchors_image_gets_it_before_it_leaves():
    facts = moved("host2", 1)
    host = facts.hosts["host2"]
    bare = replace(host, engine=replace(host.engine, images=frozenset()))
    facts = replace(facts, hosts={**facts.hosts, "host2": bare})
    first = rejoin(facts, "host2", make_note(facts, "host2", {})).steps[0]
    assert (type(first).__name__, first.image) == ("ProvideImage", facts.fleet.images.probe)
