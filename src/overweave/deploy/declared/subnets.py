"""Finds free subnets for new networks, and refuses those that are taken. Pure.

A subnet is chosen where an engine's own choice might cut a host off, and for the overlays of projects. Docker
assigns only the lower half of those: a pinned address is not reserved while its container is stopped, so the
pins need a half of their own. An existing network keeps its subnet and its range.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Network
from itertools import product
from typing import Any

from overweave.checks.preflight.subnet_overlaps import find_swarm_pool_overlaps
from overweave.core.declared_networks import BRIDGE, EXTERNAL_LABEL, OVERLAY, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.ip import parse_ipv4_subnets
from overweave.fleet.interface.lookup import backend_of
from overweave.network.planning import gateway_bridge
from overweave.network.planning.network_in_use import list_network_user_containers
from overweave.network.underlay.free_subnets import (
    ENGINES_POOL,
    find_free_bridge_subnet,
    find_free_overlay_subnet,
    find_free_pool_subnet,
    is_default_pool_taken,
)
from overweave.network.underlay.trusted_subnets import choose_trusted_subnet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, Plan, RemoveNetwork, Step

OVERLAY_PREFIX_LENGTH = 24
"""The prefix length of an overlay's subnet, the same that engines choose."""
MIN_ADDRESSES_PER_HOST = 8
"""Each host's anchor and load balancer take two addresses, which should be at most a quarter of Docker's."""


def assign_subnets(plan: Plan, facts: FleetFacts) -> Plan:
    """Return the plan with explicit subnets for new networks where Docker's own choice could clash with
    addresses in use, with room for pinned addresses, and with the docker_gwbridge that an overlay's first
    container needs."""
    created = [step for step in plan.steps if isinstance(step, CreateNetwork)]
    without_subnet = [step for step in created if not step.pools]
    wanted = {network.name: network for network in facts.fleet.networks or ()}
    halved = {s.name for s in created if s.spec["Driver"] == OVERLAY and _needs_pin_room(wanted[s.name])}
    chosen = _choose_subnets(without_subnet, halved, facts) if without_subnet else {}

    def add_subnet_to_step(step: Step) -> Step:
        """Return a network's creation step with the subnet and the range that were chosen for it. Other
        steps stay as they are."""
        if not isinstance(step, CreateNetwork):
            return step
        subnet = chosen.get((step.host, step.name))
        pools = [{"Subnet": str(subnet)}] if subnet else list(step.pools)
        if step.name in halved:
            pools = [_limit_to_lower_half(pool, step.name, facts) for pool in pools]
        return replace(step, spec={**step.spec, "IPAM": {**step.spec["IPAM"], "Config": pools}})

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
        # Docker lets a network with a range share its subnet. The range that leaves room for pins is added
        # later, and gives no such leave.
        wanted = [*parse_ipv4_subnets(pool["Subnet"] for pool in step.pools if not pool.get("IPRange"))]
        others = (n for n in facts.hosts[step.host].networks if n.driver == OVERLAY and n.name not in ignored)
        for other in others:
            for subnet, taken in product(wanted, parse_ipv4_subnets(other.subnets)):
                if subnet.overlaps(taken):
                    message = f"network {step.name} can't have {subnet}: the overlay {other.name} has {taken}"
                    yield Refused(message, hint="choose another subnet, or name none")


def _needs_pin_room(network: WantedNetwork) -> bool:
    """Return whether a new network is for the containers of projects, and its range is ours to choose."""
    is_for_projects = bool(network.project) or EXTERNAL_LABEL in network.labels
    return is_for_projects and not network.kept and not any(subnet.ranges for subnet in network.subnets)


def _limit_to_lower_half(pool: Mapping[str, Any], network: str, facts: FleetFacts) -> Mapping[str, Any]:
    """Return a pool of which Docker assigns only the lower half. It stays as it is if it has a range, or if
    a half is too small for the hosts and for the containers of the bridges that it adopts."""
    subnet = IPv4Network(pool["Subnet"])
    adopted = sum(len(list_network_user_containers(engine, network)) for engine in facts.engines.values())
    needed = MIN_ADDRESSES_PER_HOST * len(facts.fleet.names) + adopted
    if "IPRange" in pool or subnet.num_addresses // 2 < needed:
        return pool
    return {"Gateway": str(subnet[1]), **pool, "IPRange": str(next(subnet.subnets()))}


def _choose_subnets(
    steps: list[CreateNetwork], halved: Collection[str], facts: FleetFacts
) -> Mapping[tuple[str, str], IPv4Network]:
    """Choose free subnets for new networks where Docker's own choice could clash with addresses in use, keyed
    by (host, network name). A bridge gets the same subnet on all such hosts. The ``halved`` overlays always
    get one, of twice the size. Raises `Refused` if none is within the ranges that services trust."""
    wanted = {network.name: network for network in facts.fleet.networks or ()}
    risky_hosts = gateway_bridge.find_subnet_risks(facts)
    is_pool_taken = _is_overlay_pool_taken(facts)
    chosen: dict[str, IPv4Network | None] = {}
    subnets = {}
    crowded_length = 32 - (MIN_ADDRESSES_PER_HOST * len(facts.fleet.names) - 1).bit_length()
    length = min(crowded_length, OVERLAY_PREFIX_LENGTH)
    pools = [] if is_pool_taken else _list_swarm_pools(facts)
    for step in steps:
        driver, taken_subnets = step.spec["Driver"], [range_ for range_ in chosen.values() if range_]
        if step.name not in chosen and step.name in halved:
            trusted = choose_trusted_subnet(facts, wanted[step.name], length - 1, taken_subnets)
            in_pool = find_free_pool_subnet(facts, pools, length - 1, taken_subnets)
            # Where the pool has no room, the user's choice of it counts for more than the pins' half.
            is_left_to_swarm = pools and length == OVERLAY_PREFIX_LENGTH
            chosen[step.name] = trusted or (
                in_pool
                if in_pool or is_left_to_swarm
                else find_free_overlay_subnet(facts, length - 1, taken_subnets)
            )
        elif (
            step.name not in chosen
            and driver == OVERLAY
            and (is_pool_taken or length < OVERLAY_PREFIX_LENGTH)
        ):
            chosen[step.name] = find_free_overlay_subnet(facts, length, taken_subnets)
        elif step.name not in chosen and driver == BRIDGE and step.host in risky_hosts:
            chosen[step.name] = find_free_bridge_subnet(facts, taken_subnets)
        subnet = chosen.get(step.name)
        if subnet and (driver == OVERLAY or step.host in risky_hosts):
            subnets[step.host, step.name] = subnet
    return subnets


def _list_swarm_pools(facts: FleetFacts) -> list[IPv4Network]:
    """Return the address pools that the swarm has, or is going to get; none for the engines' default."""
    if facts.swarm is None:
        return backend_of(facts.fleet).reserved_subnets(facts)
    return [pool for pool in parse_ipv4_subnets(facts.swarm.cluster.pools) if pool != ENGINES_POOL]


def _is_overlay_pool_taken(facts: FleetFacts) -> bool:
    """Return whether an overlay's default subnet may overlap addresses that a host reaches."""
    if facts.swarm is None and backend_of(facts.fleet).reserved_subnets(facts):
        return False  # The swarm that is yet to be made gets a free pool.
    has_custom_pools = facts.swarm is not None and facts.swarm.cluster.pools not in ((), (str(ENGINES_POOL),))
    return bool(find_swarm_pool_overlaps(facts)) if has_custom_pools else is_default_pool_taken(facts)
