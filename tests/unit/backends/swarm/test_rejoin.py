"""A node leaves its swarm and joins it with another address."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.swarm.rejoin import make_rejoin_record, plan_rejoin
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

AUXILIARY_STEPS = (FinishBoot, InstallUnit, RemoveContainer, RemoveFile, RemoveNode, RunContainer, WriteFile)


def make_moved_host_facts(name, managers, *, keeps_old=True):
    site = make_deployed_site(inventory_of(3, backend="swarm", store={}, swarm={"managers": managers}))
    site.shared["shop"] = ["overlay", "swarm", ["10.0.9.0/24"], {}]
    box = site.boxes[name]
    box.interfaces = {"eth0": [1500, "10.0.0.99/24", *([f"{box.address}/24"] if keeps_old else [])]}
    box.reached_at = "10.0.0.99"
    return site.facts()


def describe_rejoin_steps(facts, name):
    plan = plan_rejoin(facts, name, make_rejoin_record(facts, name, {"web": {"overweave": {}}}))
    assert isinstance(plan.steps[0], WriteFile)
    assert isinstance(plan.steps[-1], RemoveFile)
    return [f"{step.host}: {step}" for step in plan.steps if not isinstance(step, AUXILIARY_STEPS)]


def mark_node_down(facts, name):
    node = replace(facts.node(name), state="down")
    return replace(facts, swarm=replace(facts.swarm, nodes={**facts.swarm.nodes, node.id: node}))


def test_manager_is_demoted_before_leaving_swarm():
    assert describe_rejoin_steps(make_moved_host_facts("host2", 3, keeps_old=False), "host2") == [
        "host1: make host2 a worker of the swarm",
        "host2: leave the swarm",
        "host2: join the swarm at 10.0.0.99 as a manager",
        "host2: connect web to overweave again",
    ]


def test_old_node_is_removed_only_after_new_node_attaches_to_networks():
    facts = make_moved_host_facts("host2", 1)
    plan = plan_rejoin(facts, "host2", make_rejoin_record(facts, "host2", {"web": {"shop": {}, "gone": {}}}))
    kinds = " ".join(type(step).__name__ for step in plan.steps)
    assert "RunContainer ConnectContainer RemoveNode ReconnectContainer LeaveNetwork" in kinds


def test_rejoin_of_sole_manager_promotes_temporary_manager():
    assert describe_rejoin_steps(make_moved_host_facts("host1", 1), "host1") == [
        "host1: make host2 a manager of the swarm",
        "host2: make host1 a worker of the swarm",
        "host1: leave the swarm",
        "host1: join the swarm at 10.0.0.99 as a manager",
        "host1: connect web to overweave again",
        "host1: make host2 a worker of the swarm",
    ]


def test_rejoin_is_refused_if_swarm_would_lose_leader_or_node():
    for facts, why in (
        (make_moved_host_facts("host1", 1, keeps_old=False), "the nodes look for it at 10.0.0.11"),
        (mark_node_down(make_moved_host_facts("host1", 1), "host3"), "host3 would not learn where it is"),
        (
            mark_node_down(make_moved_host_facts("host1", 3), "host3"),
            "the other managers have no majority without it",
        ),
    ):
        with pytest.raises(Refused, match=why):
            make_rejoin_record(facts, "host1", {})


def test_rejoin_of_sole_manager_is_refused_if_temporary_manager_is_gone():
    facts = make_moved_host_facts("host1", 1)
    with pytest.raises(Refused, match="no other manager was named"):
        plan_rejoin(facts, "host1", replace(make_rejoin_record(facts, "host1", {}), stand_in="gone"))


def test_rejoin_is_refused_if_saved_node_state_belongs_to_another_host():
    facts = make_moved_host_facts("host2", 3)
    with pytest.raises(Refused, match="is about the node of host1"):
        plan_rejoin(facts, "host2", make_rejoin_record(facts, "host1", {}))


def test_rejoin_first_supplies_missing_image_for_the_overlay_anchor_container():
    facts = make_moved_host_facts("host2", 1)
    host = facts.hosts["host2"]
    bare = replace(host, engine=replace(host.engine, images=frozenset()))
    facts = replace(facts, hosts={**facts.hosts, "host2": bare})
    first = plan_rejoin(facts, "host2", make_rejoin_record(facts, "host2", {})).steps[0]
    assert (type(first).__name__, first.image) == ("ProvideImage", facts.fleet.images.probe)
