"""Why packets between two hosts don't pass at all. The hops of a trace then show only effects of that."""

from __future__ import annotations

from dataclasses import replace

from overweave.checks.doctor.lower_layers import (
    HANGING_ENGINE,
    find_lower_layer_outages,
    probe_for_dead_paths,
)
from overweave.checks.gather import gather_facts
from overweave.core.errors import Refused, UsageError
from overweave.core.findings import Outage
from overweave.fleet.interface.lookup import with_backend
from overweave.fleet.layers import find_outage_cause
from overweave.fleet.session import Session
from overweave.network.tunnel.connections import get_configured_relays
from overweave.network.underlay.tunnel_interface import resolve_tunnel
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import gather_host

from .model import HopKind, Trace, TracedPath

ENTRY_HOP_KINDS = (HopKind.NEIGHBOUR, HopKind.FORWARDING)
"""The kinds of entries that engines remove for a host that is cut off. Writing them by hand would not
help."""


def add_root_cause(session: Session, trace: Trace) -> Trace:
    """If a trace between two hosts failed, look for a fault in the connection between the hosts themselves,
    as `overweave doctor` does, and return the trace with that cause."""
    hosts = tuple(dict.fromkeys(hop.space.host for path in trace.ways for hop in path.hops))
    tried = [path for path in trace.ways if not path.is_blocked_by_policy]
    # If the policy drops the pings, only a port that it allows can show a dead path.
    port = (
        trace.port if trace.there and trace.there.is_blocked_by_policy and not trace.forbidden_port else None
    )
    is_port_lost = bool(port and not (port.answer or port.arrives or port.problem))
    is_healthy = all(path.arrives for path in tried) and not is_port_lost
    if trace.driver not in ("overlay", "routed") or len(hosts) < 2 or is_healthy:
        return trace
    # A copy: a host that is left out from here on has still taken part in the trace.
    session = replace(session)
    try:
        facts = (
            _gather_without_engines(session)
            if trace.uses_store
            else session.read_only(lambda: gather_facts(session))
        )
    except (Refused, UsageError):
        # A trace also works on hosts that don't make one fleet.
        return trace
    is_path_dead = is_port_lost or any(path.echo and not path.echo.answered for path in tried)
    outage = Outage.DATA if is_path_dead else Outage.SIZE
    if trace.broken and trace.broken.kind in ENTRY_HOP_KINDS:
        outage |= Outage.CONTROL
    cause = find_outage_cause(
        outage,
        hosts,
        find_lower_layer_outages(session, facts, [(hosts[0], hosts[-1])]),
        get_configured_relays(facts),
    )
    if cause is None and is_path_dead:
        cause = find_outage_cause(
            outage, hosts, probe_for_dead_paths(session, facts), get_configured_relays(facts)
        )
    if cause is None:
        return trace
    forward, back = (
        path and _replace_entry_fixes(path, f"on {cause.where}: {cause.fix}")
        for path in (trace.there, trace.back)
    )
    return replace(trace, there=forward, back=back, cause=cause)


def _gather_without_engines(session: Session) -> FleetFacts:
    """Read the hosts' state without calling Docker's API, which hangs if dockerd is cut off from its
    cluster store.

    The Docker settings that the diagnosis needs come from dockerd's systemd unit.
    """
    names = session.fleet.names
    hosts = session.each(names, lambda name: gather_host(session.hosts[name], HANGING_ENGINE)).all()
    return session.remember(FleetFacts(resolve_tunnel(with_backend(session.fleet, hosts), hosts), hosts))


def _replace_entry_fixes(path: TracedPath, fix: str) -> TracedPath:
    """Return the path with ``fix`` as the remedy for every problem of a neighbour or FDB entry."""
    hops = (
        replace(hop, problems=tuple(replace(problem, fix=fix) for problem in hop.problems))
        if hop.kind in ENTRY_HOP_KINDS
        else hop
        for hop in path.hops
    )
    return replace(path, hops=tuple(hops))
