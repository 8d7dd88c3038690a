"""Moves a running overlay into the tunnel and out of it, host by host. Pure.

The engines keep their addresses, so nothing restarts and no quorum changes: only the path of their packets
does. docs/contributing/decisions.md says why.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.network.underlay.members import find_member_addresses
from overweave.network.underlay.tunnel_interface import get_tunnels_by_host
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import ClosePorts, Plan, ProvePairs, RouteOverlay, Stage, make_plan

from .connections import plan_tunnel_topology
from .phases import list_overlay_ports, plan_closing_outer_ports

MOVE_IN_REASON, MOVE_OUT_REASON = "it is to be encrypted", "the fleet leaves the tunnel"
DEFAULT_MOVE_REASON = "it would cross a public network in clear"
"""The reason of a move that nobody has asked for, and that therefore needs consent."""


def list_unrouted_hosts(facts: FleetFacts) -> list[str]:
    """List the hosts that need routes into the tunnel, and lack some."""
    if not facts.fleet.tunnel or not facts.fleet.tunnel.keeping:
        return []
    return [
        name for name, t in get_tunnels_by_host(facts).items() if not (t.routes.covers_all_hosts and t.routed)
    ]


def is_overlay_outside_tunnel(facts: FleetFacts) -> bool:
    """Return whether an existing overlay is to be encrypted, but its traffic has not been switched to the
    WireGuard tunnel yet."""
    tunnels = get_tunnels_by_host(facts).values()
    return bool(list_unrouted_hosts(facts)) and not any(
        tunnel.closed or tunnel.routes.covers_all_hosts for tunnel in tunnels
    )


def list_hosts_to_move_first(facts: FleetFacts) -> list[str]:
    """List the members of an overlay that is to be encrypted while new hosts join it; else nothing. A new
    host waits for their move, because it may reach them only through the tunnel, and must not talk in
    clear."""
    members = list(find_member_addresses(facts)) if is_overlay_outside_tunnel(facts) else []
    return members if len(members) < len(facts.fleet.names) else []


def plan_tunnel_route_update(facts: FleetFacts) -> Plan:
    """Plan the routes that send overlay traffic through WireGuard, for hosts that are new or have lost them
    after the fleet switched to the tunnel."""
    if not facts.fleet.tunnel or not facts.fleet.tunnel.keeping:
        return Plan()
    ports, lacking, advertise = (
        list_overlay_ports(facts),
        set(list_unrouted_hosts(facts)),
        choose_advertise_addresses(facts)[0],
    )
    previous = {
        n: t.routes for n, t in get_tunnels_by_host(facts).items() if n in lacking or t.routes.ports != ports
    }
    inside = {name: advertise[name].address for name in previous}
    step = RouteOverlay("", MOVE_IN_REASON, tuple(previous), ports, inside, previous)
    return make_plan(Stage("routes", (step,) if previous else ()))


def plan_move_into_tunnel(facts: FleetFacts, batch: Batch) -> Plan:
    """Plan to route the overlay's traffic through the already connected WireGuard tunnel, ``batch`` hosts
    at a time, and then to block the overlay's ports outside the tunnel."""
    relays = plan_tunnel_topology(facts).relays
    # The others need them from their first packet on.
    order = sorted(facts.fleet.names, key=lambda name: name not in relays)
    *batch_stages, _ = _plan_move_batches(facts, order, batch, into=True)
    final_proof = ProvePairs("", "nothing may be in clear now", facts.fleet.names)
    return make_plan(*batch_stages, *plan_closing_outer_ports(facts).stages, Stage("proof", (final_proof,)))


def plan_move_out_of_tunnel(facts: FleetFacts, batch: Batch, at_once: Plan | None = None) -> Plan:
    """Plan to unblock the overlay's ports outside the WireGuard tunnel, and to stop routing overlay
    traffic through the tunnel, ``batch`` hosts at a time, unless a plan moves them all ``at_once``. The
    tunnel stays installed."""
    tunnels = get_tunnels_by_host(facts)
    open_steps = tuple(
        ClosePorts(name, MOVE_OUT_REASON, (), t.closed) for name, t in tunnels.items() if t.closed
    )
    if at_once:
        return make_plan(Stage("ports", open_steps, guarded=True), *at_once.stages)
    # A host without routes or an address of its own is still to get both.
    inside = [n for n, t in tunnels.items() if t.routes.ports or (t.settings and not t.settings.keeps)]
    order = sorted(inside, key=lambda name: bool((s := tunnels[name].settings) and s.relays))
    return make_plan(
        Stage("ports", open_steps, guarded=True), *_plan_move_batches(facts, order, batch, into=False)
    )


def _plan_move_batches(
    facts: FleetFacts, order: Sequence[str], batch: Batch, *, into: bool
) -> Iterator[Stage]:
    """Yield two plan stages for each batch of hosts: route their overlay traffic ``into`` the WireGuard
    tunnel or out of it, then test their connectivity."""
    ports, advertise = list_overlay_ports(facts), choose_advertise_addresses(facts)[0]
    previous = {name: facts.hosts[name].tunnel.routes for name in order}
    size = 1 if batch == ALL_AT_ONCE else batch.size(len(facts.fleet.hosts))
    is_default = facts.fleet.tunnel is not None and facts.fleet.tunnel.is_default
    why = MOVE_OUT_REASON if not into else DEFAULT_MOVE_REASON if is_default else MOVE_IN_REASON
    for start in range(0, len(order), size):
        end = start + size
        moving = tuple(order[start:end])
        inside = {name: advertise[name].address for name in (order[:end] if into else order[end:])}
        yield Stage("routes", (RouteOverlay("", why, moving, ports, inside, previous),), guarded=True)
        yield Stage("proof", (ProvePairs("", "if one is red, all hosts go back", moving),))
