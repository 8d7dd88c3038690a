"""Why packets between two hosts don't pass at all. The hops of a trace then show only effects of that."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.errors import Refused, UsageError
from overweave.core.findings import Outage
from overweave.overlay.doctor.lower_layers import HANGS, dead_paths, outages
from overweave.overlay.gather import gather_facts
from overweave.overlay.interface.lookup import with_backend
from overweave.overlay.layers import cause_of
from overweave.overlay.session import Session
from overweave.overlay.tunnel.connections import relays_of
from overweave.overlay.tunnel.interface import resolve_tunnel
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import gather_host

from .model import Kind, Trace, TracedPath

ENTRIES = (Kind.NEIGHBOUR, Kind.FORWARDING)
"""Engines remove these for a host that is cut off. To write them by hand would not help."""


def with_cause(session: Session, trace: Trace) -> Trace:
    """The trace with the fault that doctor and the proof name for its two hosts, if there is one."""
    hosts = tuple(dict.fromkeys(hop.space.host for path in trace.ways for hop in path.hops))
    tried = [path for path in trace.ways if not path.is_closed]
    # If the policy drops the pings, only a port that it allows can show a dead path.
    port = trace.port if trace.there and trace.there.is_closed and not trace.forbidden_port else None
    is_port_lost = bool(port and not (port.answer or port.arrives or port.problem))
    is_sound = all(path.arrives for path in tried) and not is_port_lost
    if trace.driver not in ("overlay", "routed") or len(hosts) < 2 or is_sound:
        return trace
    # A copy: a host that is left out from here on has still taken part in the trace.
    session = replace(session)
    try:
        facts = (
            _without_engines(session)
            if trace.uses_store
            else session.read_only(lambda: gather_facts(session))
        )
    except (Refused, UsageError):
        # A trace also works on hosts that don't make one fleet.
        return trace
    dead = is_port_lost or any(path.echo and not path.echo.answered for path in tried)
    outage = Outage.DATA if dead else Outage.SIZE
    if trace.broken and trace.broken.kind in ENTRIES:
        outage |= Outage.CONTROL
    cause = cause_of(outage, hosts, outages(session, facts, [(hosts[0], hosts[-1])]), relays_of(facts))
    if cause is None and dead:
        cause = cause_of(outage, hosts, dead_paths(session, facts), relays_of(facts))
    if cause is None:
        return trace
    there, back = (
        path and _with_remedy(path, f"on {cause.where}: {cause.fix}") for path in (trace.there, trace.back)
    )
    return replace(trace, there=there, back=back, cause=cause)


def _without_engines(session: Session) -> FleetFacts:
    """An engine that is cut off from its store hangs, and its unit has all that the checks need."""
    names = session.fleet.names
    hosts = session.each(names, lambda name: gather_host(session.hosts[name], HANGS)).all()
    return session.remember(FleetFacts(resolve_tunnel(with_backend(session.fleet, hosts), hosts), hosts))


def _with_remedy(path: TracedPath, fix: str) -> TracedPath:
    hops = (
        replace(hop, problems=tuple(replace(problem, fix=fix) for problem in hop.problems))
        if hop.kind in ENTRIES
        else hop
        for hop in path.hops
    )
    return replace(path, hops=tuple(hops))
