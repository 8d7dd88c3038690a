"""Chooses subnets for networks that list none, where an engine's own choice might cut a host off. Pure.

An existing network keeps its subnet.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from ipaddress import IPv4Network

from overweave.core.declared_networks import BRIDGE, OVERLAY
from overweave.overlay import gateway_bridge
from overweave.overlay.free_subnets import (
    ENGINES_POOL,
    engines_pool_is_taken,
    free_bridge_subnet,
    free_overlay_subnet,
)
from overweave.overlay.preflight.covered import covered_by_pools
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, Plan, Step

AS_ENGINES_DO = 24
"""The prefix of an overlay's subnet."""


def placed(plan: Plan, facts: FleetFacts) -> Plan:
    """The plan with these subnets, and with the bridge that the first container of an overlay needs."""
    created = [step for step in plan.steps if isinstance(step, CreateNetwork)]
    without_subnet = [step for step in created if not step.spec["IPAM"]["Config"]]
    chosen = _choose(without_subnet, facts) if without_subnet else {}

    def with_subnet(step: Step) -> Step:
        subnet = chosen.get((step.host, step.name)) if isinstance(step, CreateNetwork) else None
        if not isinstance(step, CreateNetwork) or subnet is None:
            return step
        ipam = {**step.spec["IPAM"], "Config": [{"Subnet": str(subnet)}]}
        return replace(step, spec={**step.spec, "IPAM": ipam})

    stages = tuple(replace(stage, steps=tuple(map(with_subnet, stage.steps))) for stage in plan.stages)
    # A new overlay is proven with a container on each host.
    joining = facts.fleet.names if any(step.spec["Driver"] == OVERLAY for step in created) else ()
    return gateway_bridge.make_bridge_first(Plan(stages), facts, joining)


def _choose(steps: list[CreateNetwork], facts: FleetFacts) -> Mapping[tuple[str, str], IPv4Network]:
    """By host and name of the network. A bridge gets the same subnet on all hosts."""
    risky = gateway_bridge.risks(facts)
    overlays = _pool_is_taken(facts)
    chosen: dict[str, IPv4Network | None] = {}
    subnets = {}
    for step in steps:
        driver, others = step.spec["Driver"], [range_ for range_ in chosen.values() if range_]
        if step.name not in chosen and driver == OVERLAY and overlays:
            chosen[step.name] = free_overlay_subnet(facts, AS_ENGINES_DO, others)
        elif step.name not in chosen and driver == BRIDGE and step.host in risky:
            chosen[step.name] = free_bridge_subnet(facts, others)
        subnet = chosen.get(step.name)
        if subnet and (driver == OVERLAY or step.host in risky):
            subnets[step.host, step.name] = subnet
    return subnets


def _pool_is_taken(facts: FleetFacts) -> bool:
    """Whether the subnet that an overlay would get by itself may cover what a host reaches."""
    has_own = facts.swarm is not None and facts.swarm.cluster.pools not in ((), (str(ENGINES_POOL),))
    return bool(covered_by_pools(facts)) if has_own else engines_pool_is_taken(facts)
