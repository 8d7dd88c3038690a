"""A deployment in a swarm, phase by phase, on engines from 1.13 to today. Pure.

No engine restarts, and no engine's configuration changes. Managers keep the state by raft (TCP 2377), all
engines gossip on port 7946 with the swarm's keys, and containers join an attachable network by its name.
"""

from __future__ import annotations

from dataclasses import replace

from overweave.core.model import Fleet
from overweave.overlay.phases import make_plan_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import JoinSwarm, Plan

from . import phases

PHASES = (
    phases.prepare_hosts,
    phases.remove_local_networks,
    phases.begin_swarm,
    phases.remove_lost_nodes,
    phases.join_managers,
    phases.join_workers,
    phases.promote_managers,
    phases.change_autolock,
    phases.remove_old_network,
    phases.create_network,
    phases.run_anchors,
    phases.demote_managers,
)
PHASES_WHILE_ENGINES_ARE_DOWN = (phases.start_engines,)
"""The other phases are planned when all engines run."""


def deployment(facts: FleetFacts) -> Plan:
    """The plan of what is missing."""
    return start_engines(facts) or make_plan_of(PHASES, phases.Deployment(facts))


def start_engines(facts: FleetFacts) -> Plan:
    """The start of engines that are down, which comes before everything else; empty if there are none."""
    return make_plan_of(PHASES_WHILE_ENGINES_ARE_DOWN, facts)


def managed(fleet: Fleet, plan: Plan) -> Fleet:
    """The fleet, with the hosts marked that join as managers by this plan."""
    joined = {step.host for step in plan.steps if isinstance(step, JoinSwarm) and step.manager}
    hosts = tuple(replace(host, manager=host.manager or host.name in joined) for host in fleet.hosts)
    return replace(fleet, hosts=hosts) if joined else fleet
