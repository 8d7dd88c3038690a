"""Fields of a swarm plan's steps that the golden plans in tests/golden don't show."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import init_foreign_swarm, make_deployed_site

from overweave.backends.swarm.deploy import plan_deployment
from overweave.backends.swarm.managers import describe_single_manager, mark_new_managers
from overweave.backends.swarm.user_contents import list_user_networks
from overweave.remote.facts.swarm.nodes import SwarmFacts
from overweave.remote.steps import InitSwarm, JoinSwarm, Plan, RemoveNode


def make_swarm_site(count=4, **swarm):
    return Site(inventory_of(count, backend="swarm", store={}, swarm=swarm))


def list_planned_steps(machines, kind, facts=None):
    return [s for s in plan_deployment(facts or machines.facts()).steps if isinstance(s, kind)]


def test_swarm_join_lists_all_other_managers_starting_with_the_join_token_issuer():
    joins = {step.host: step for step in list_planned_steps(make_swarm_site(managers=3), JoinSwarm)}
    assert {step.via for step in joins.values()} == {"host1"}
    assert joins["host2"].remotes == ("10.0.0.11:2377", "10.0.0.13:2377")
    assert joins["host3"].remotes == ("10.0.0.11:2377", "10.0.0.12:2377")
    assert joins["host4"].remotes == ("10.0.0.11:2377", "10.0.0.12:2377", "10.0.0.13:2377")
    assert [step.manager for step in joins.values()] == [True, True, False]


def test_existing_swarm_is_joined_through_current_manager():
    machines = make_swarm_site(managers=3)
    init_foreign_swarm(machines, "host4")
    joins = {step.host: step for step in list_planned_steps(machines, JoinSwarm)}
    assert {step.via for step in joins.values()} == {"host4"}
    assert joins["host1"].remotes == ("10.0.0.14:2377", "10.0.0.12:2377")
    assert list_planned_steps(machines, InitSwarm) == []


@pytest.mark.parametrize(
    ("swarm", "port", "pool"),
    [({}, 4789, "10.240.0.0/12"), ({"port": 4790, "pool": "10.60.0.0/16"}, 4790, "10.60.0.0/16")],
)
def test_swarm_init_uses_configured_or_default_port_and_pool(swarm, port, pool):
    (step,) = list_planned_steps(make_swarm_site(1, **swarm), InitSwarm)
    assert (step.address, step.port, step.pool) == ("10.0.0.11", port, pool)


def plan_stale_node_removal(**changes):
    """Return the planned node removals if the swarm lists a second node called host4, which is down."""
    machines = make_deployed_site(inventory_of(4, backend="swarm", store={}))
    facts = machines.facts()
    old = replace(facts.swarm.nodes["n4"], id="old", state="down", **changes)
    return list_planned_steps(
        machines, RemoveNode, replace(facts, swarm=SwarmFacts({**facts.swarm.nodes, "old": old}))
    )


def test_stale_nodes_are_removed_only_for_fleet_hosts():
    assert [(step.host, step.node, step.name) for step in plan_stale_node_removal()] == [
        ("host1", "old", "host4")
    ]
    assert plan_stale_node_removal(name="elsewhere") == []


def test_deploy_does_not_remove_a_hosts_current_swarm_node_just_because_it_is_down():
    machines = make_deployed_site(inventory_of(4, backend="swarm", store={}))
    seen = machines.facts()
    nodes = {id_: replace(node, state="down") for id_, node in seen.swarm.nodes.items()}
    assert list_planned_steps(machines, RemoveNode, replace(seen, swarm=SwarmFacts(nodes))) == []


def test_user_networks_exclude_deployed_overlay_and_ingress():
    machines = make_deployed_site(inventory_of(2, backend="swarm", store={}))
    assert list_user_networks(machines.facts()) == []
    machines.shared |= {n: ["overlay", "swarm", ["10.0.9.0/24"], {}] for n in ("theirs", "more")}
    assert list_user_networks(machines.facts()) == ["more", "theirs"]


def test_host_joining_as_manager_is_marked_manager_in_fleet():
    """Otherwise the next plan would demote the host."""
    machines = make_swarm_site(3, managers=3)
    marked = machines.fleet
    bare = replace(marked, hosts=tuple(replace(h, manager=h.name == "host1") for h in marked.hosts))
    plan = plan_deployment(machines.facts().with_fleet(marked))
    assert mark_new_managers(bare, plan).managers == ("host1", "host2", "host3")
    assert mark_new_managers(bare, Plan()) == bare


def grow_swarm(count, *, is_foreign=False, **swarm):
    """Deploy a swarm on two hosts, and then on ``count``."""
    machines = make_swarm_site(2, **swarm)
    if is_foreign:
        init_foreign_swarm(machines, "host1")
    machines.carry_out(plan_deployment(machines.facts()))
    larger = make_swarm_site(count, **swarm)
    machines.wanted, machines.boxes = larger.wanted, larger.boxes | machines.boxes
    machines.islands = larger.islands
    machines.carry_out(plan_deployment(machines.facts()))
    return machines.facts()


@pytest.mark.parametrize(
    ("count", "settings", "managers", "warns"),
    [
        (3, {}, 3, False),
        (10, {}, 5, False),
        (3, {"managers": 1}, 1, False),
        (3, {"is_foreign": True}, 1, True),
    ],
)
def test_own_swarm_gets_the_managers_of_a_new_one_and_a_foreign_one_a_warning(
    count, settings, managers, warns
):
    facts = grow_swarm(count, **settings)
    assert sum(bool(node.manager) for node in facts.nodes.values()) == managers
    assert bool(describe_single_manager(facts)) == warns
    assert not plan_deployment(facts)
