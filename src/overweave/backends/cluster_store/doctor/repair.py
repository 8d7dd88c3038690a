"""Adds the steps that a repair needs only with a cluster store. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.backends.cluster_store.steps.endpoints import DisconnectEndpoint
from overweave.checks.doctor.endpoints import plan_address_reservation
from overweave.core.grouping import group_by_key
from overweave.fleet.fault import Fault
from overweave.fleet.places import locate_containers
from overweave.remote.facts.live import Live
from overweave.remote.steps import (
    AwaitLeader,
    HoldAddresses,
    Plan,
    RestartEngine,
    Stage,
    make_plan,
)


def add_store_steps(live: Live, plan: Plan) -> Plan:
    """Return the plan with a wait after each server's restart, and with reservations after disconnects."""
    stages = []
    for stage in plan.stages:
        waits = (
            AwaitLeader(step.host, "Consul restarts with its engine")
            for step in stage.steps
            if isinstance(step, RestartEngine) and step.host in live.fleet.servers
        )
        stages.append(replace(stage, steps=(*stage.steps, *waits)))
        if disconnects := [step for step in stage.steps if isinstance(step, DisconnectEndpoint)]:
            stages.append(Stage("addresses that stay", _plan_renewed_reservations(live, disconnects)))
    return make_plan(*stages)


def _plan_renewed_reservations(
    live: Live, disconnects: Iterable[DisconnectEndpoint]
) -> tuple[HoldAddresses, ...]:
    """Plan to reserve again the addresses that the disconnects would wrongly free. When an engine disconnects
    an endpoint, it marks the address as free even if something else has it: another container, one whose
    engine was not asked, or the gateway."""
    disconnected = {step.endpoint for step in disconnects}
    freed = {(e.network, e.address) for e in live.endpoints if e.id in disconnected}
    places = locate_containers(live)
    used = {place.key for place in places.live.values()}
    used |= {(e.network, e.address) for endpoints in places.unseen.values() for e in endpoints}
    for network in live.networks.values():
        used |= {(network.id, subnet.gateway) for subnet in network.subnets}
    why = "another endpoint had the same address, and gave it back"
    kept = sorted(key for key in freed & used if key[1])
    steps = (plan_address_reservation(live, network, (address,), why) for network, address in kept)
    return tuple(step for step in steps if step)


def group_lost_host_steps(faults: Sequence[Fault]) -> dict[str, list[DisconnectEndpoint]]:
    """Return the steps that remove the endpoints of vanished hosts, by host address. They are safe only if
    that host never comes back."""
    steps = (step for fault in faults for step in fault.remedies)
    return group_by_key(
        (step.gone, step) for step in steps if isinstance(step, DisconnectEndpoint) and step.asks
    )
