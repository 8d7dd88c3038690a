"""Moves a running overlay into the tunnel and out of it, host by host. Pure.

The engines keep their addresses, so nothing restarts and no quorum changes: only the path of their packets
does. docs/contributing/decisions.md says why.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.overlay.addresses import addresses
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import ClosePorts, Plan, ProvePairs, RouteOverlay, Stage, make_plan

from .connections import connections
from .interface import tunnels_of
from .phases import close_ports, overlay_ports

INTO, OUT_OF = "it is to be encrypted", "the fleet leaves the tunnel"


def unrouted(facts: FleetFacts) -> list[str]:
    """Hosts that need routes into the tunnel, and lack some."""
    if not facts.fleet.tunnel or not facts.fleet.tunnel.keeping:
        return []
    return [name for name, t in tunnels_of(facts).items() if not (t.routes.whole and t.routed)]


def is_outside(facts: FleetFacts) -> bool:
    """Whether an overlay runs that is still to move into the tunnel."""
    tunnels = tunnels_of(facts).values()
    return bool(unrouted(facts)) and not any(tunnel.closed or tunnel.routes.whole for tunnel in tunnels)


def update_routes(facts: FleetFacts) -> Plan:
    """The plan for an overlay that has moved already: routes for hosts that are new, or have lost theirs."""
    if not facts.fleet.tunnel or not facts.fleet.tunnel.keeping:
        return Plan()
    ports, lacking, advertise = overlay_ports(facts), set(unrouted(facts)), addresses(facts)[0]
    previous = {n: t.routes for n, t in tunnels_of(facts).items() if n in lacking or t.routes.ports != ports}
    inside = {name: advertise[name].address for name in previous}
    step = RouteOverlay("", INTO, tuple(previous), ports, inside, previous)
    return make_plan(Stage("routes", (step,) if previous else ()))


def move_in(facts: FleetFacts, batch: Batch) -> Plan:
    """The plan that sends the overlay through a tunnel that is connected, and closes its ports."""
    relays = connections(facts).relays
    # The others need them from their first packet on.
    order = sorted(facts.fleet.names, key=lambda name: name not in relays)
    *turns, _ = _turns(facts, order, batch, into=True)
    everything = ProvePairs("", "nothing may be in clear now", facts.fleet.names)
    return make_plan(*turns, *close_ports(facts).stages, Stage("proof", (everything,)))


def move_out(facts: FleetFacts, batch: Batch) -> Plan:
    """The plan that opens the overlay's ports, and sends it past the tunnel. The tunnel itself stays."""
    tunnels = tunnels_of(facts)
    opened = tuple(ClosePorts(name, OUT_OF, (), t.closed) for name, t in tunnels.items() if t.closed)
    if at_once := backend_of(facts.fleet).removal.plan_readdress_all(facts):
        return make_plan(Stage("ports", opened, guarded=True), *at_once.stages)
    # A host without routes or an address of its own is still to get both.
    inside = [n for n, t in tunnels.items() if t.routes.ports or (t.settings and not t.settings.keeps)]
    order = sorted(inside, key=lambda name: bool((s := tunnels[name].settings) and s.relays))
    return make_plan(Stage("ports", opened, guarded=True), *_turns(facts, order, batch, into=False))


def _turns(facts: FleetFacts, order: Sequence[str], batch: Batch, *, into: bool) -> Iterator[Stage]:
    """For each batch of hosts, their routes and then the proof of their pairs."""
    ports, advertise = overlay_ports(facts), addresses(facts)[0]
    previous = {name: facts.hosts[name].tunnel.routes for name in order}
    size = 1 if batch == ALL_AT_ONCE else batch.size(len(facts.fleet.hosts))
    why = INTO if into else OUT_OF
    for start in range(0, len(order), size):
        end = start + size
        moving = tuple(order[start:end])
        inside = {name: advertise[name].address for name in (order[:end] if into else order[end:])}
        yield Stage("routes", (RouteOverlay("", why, moving, ports, inside, previous),), guarded=True)
        yield Stage("proof", (ProvePairs("", "if one is red, all hosts go back", moving),))
