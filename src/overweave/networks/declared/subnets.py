"""Finds free subnets for new networks, and refuses those that are taken. Pure.

A subnet is chosen only where an engine's own choice might cut a host off. An existing network keeps its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import product

from overweave.core.declared_networks import BRIDGE, OVERLAY
from overweave.core.errors import Refused
from overweave.core.ip import parse_ipv4_subnets
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.planning import gateway_bridge
from overweave.overlay.preflight.subnet_overlaps import find_swarm_pool_overlaps
from overweave.overlay.underlay.free_subnets import (
    ENGINES_POOL,
    find_free_bridge_subnet,
    find_free_overlay_subnet,
    is_default_pool_taken,
)
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, Plan, RemoveNetwork, Step

OVERLAY_PREFIX_LENGTH = 24
"""The prefix length of an overlay's subnet, the same that engines choose."""


def assign_subnets(plan: Plan, facts: FleetFacts) -> Plan:
    """Return the plan with explicit subnets for new networks where Docker's own choice could clash with
    addresses in use, and with the docker_gwbridge that an overlay's first container needs."""
    created = [step for step in plan.steps if isinstance(step, CreateNetwork)]
    without_subnet = [step for step in created if not step.pools]
    chosen = _choose_subnets(without_subnet, facts) if without_subnet else {}

    def add_subnet_to_step(step: Step) -> Step:
        """Return a network's creation step with the subnet that was chosen for it. Other steps stay as they
        are."""
        subnet = chosen.get((step.host, step.name)) if isinstance(step, CreateNetwork) else None
        if not isinstance(step, CreateNetwork) or subnet is None:
            return step
        ipam = {**step.spec["IPAM"], "Config": [{"Subnet": str(subnet)}]}
        return replace(step, spec={**step.spec, "IPAM": ipam})

    stages = tuple(replace(stage, steps=tuple(map(add_subnet_to_step, stage.steps))) for stage in plan.stages)
    # A new overlay is proven with a container on each host.
    joining = facts.fleet.names if any(step.spec["Driver"] == OVERLAY for step in created) else ()
    return gateway_bridge.prepend_bridge_creation(Plan(stages), facts, joining)


def refuse_taken_subnets(plan: Plan, facts: FleetFacts) -> Iterator[Refused]:
    """Yield a refusal for each new overlay whose subnet overlaps that of an overlay which stays.

    A swarm would accept such a network, and let every container that joins it time out.
    """
    # A deployment may be about to move the main network, whose wanted subnet is compared elsewhere.
    ignored = {facts.fleet.network.name, *(s.name for s in plan.steps if isinstance(s, RemoveNetwork))}
    for step in (s for s in plan.steps if isinstance(s, CreateNetwork) and s.spec["Driver"] == OVERLAY):
        # Docker lets a network with a range share its subnet.
        wanted = [*parse_ipv4_subnets(pool["Subnet"] for pool in step.pools if not pool.get("IPRange"))]
        others = (n for n in facts.hosts[step.host].networks if n.driver == OVERLAY and n.name not in ignored)
        for other in others:
            for subnet, taken in product(wanted, parse_ipv4_subnets(other.subnets)):
                if subnet.overlaps(taken):
                    message = f"network {step.name} can't have {subnet}: the overlay {other.name} has {taken}"
                    yield Refused(message, hint="choose another subnet, or name none")


def _choose_subnets(steps: list[CreateNetwork], facts: FleetFacts) -> Mapping[tuple[str, str], IPv4Network]:
    """Choose free subnets for new networks where Docker's own choice could clash with addresses in use, keyed
    by (host, network name). A bridge gets the same subnet on all such hosts."""
    risky_hosts = gateway_bridge.find_subnet_risks(facts)
    is_pool_taken = _is_overlay_pool_taken(facts)
    chosen: dict[str, IPv4Network | None] = {}
    subnets = {}
    # Each host's anchor and load balancer take two addresses, which should be at most a quarter of all.
    crowded_length = 32 - (8 * len(facts.fleet.names) - 1).bit_length()
    is_crowded = crowded_length < OVERLAY_PREFIX_LENGTH
    for step in steps:
        driver, taken_subnets = step.spec["Driver"], [range_ for range_ in chosen.values() if range_]
        if step.name not in chosen and driver == OVERLAY and is_crowded:
            chosen[step.name] = find_free_overlay_subnet(facts, crowded_length, taken_subnets)
        elif step.name not in chosen and driver == OVERLAY and is_pool_taken:
            chosen[step.name] = find_free_overlay_subnet(facts, OVERLAY_PREFIX_LENGTH, taken_subnets)
        elif step.name not in chosen and driver == BRIDGE and step.host in risky_hosts:
            chosen[step.name] = find_free_bridge_subnet(facts, taken_subnets)
        subnet = chosen.get(step.name)
        if subnet and (driver == OVERLAY or step.host in risky_hosts):
            subnets[step.host, step.name] = subnet
    return subnets


def _is_overlay_pool_taken(facts: FleetFacts) -> bool:
    """Return whether an overlay's default subnet may overlap addresses that a host reaches."""
    if facts.swarm is None and backend_of(facts.fleet).reserved_subnets(facts):
        return False  # The swarm that is yet to be made gets a free pool.
    has_custom_pools = facts.swarm is not None and facts.swarm.cluster.pools not in ((), (str(ENGINES_POOL),))
    return bool(find_swarm_pool_overlaps(facts)) if has_custom_pools else is_default_pool_taken(facts)
