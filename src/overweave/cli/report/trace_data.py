"""The way of a packet as plain dictionaries, for ``--json``."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from overweave.networks.trace.by_alias import Alias
from overweave.networks.trace.echo import Echo
from overweave.networks.trace.model import Calls, Hop, Trace, Way
from overweave.networks.trace.port import PortCheck

from .data import VERSION, finding
from .trace_port import port_words
from .trace_text import verdict


def trace(result: Trace) -> dict[str, Any]:
    """``broken`` is the first broken hop, null if there is none."""
    return {
        "version": VERSION,
        "kind": "trace",
        "ok": result.ok,
        "arrives": result.arrives,
        "verdict": verdict(result),
        "from": result.source,
        "to": result.target,
        "network": result.network,
        "driver": result.driver,
        "captured": result.captured,
        "stopped": asdict(result.stopped) if result.stopped else None,
        "there": _way(result.there) if result.there else None,
        "back": _way(result.back) if result.back else None,
        "cause": finding(result.cause) if result.cause else None,
        "broken": _hop(result.broken) if result.broken else None,
        "calls": _calls(result.calls) if result.calls else None,
        "alias": _alias(result.alias) if result.alias else None,
        "port": _port(result.port) if result.port else None,
        "notes": list(result.notes),
    }


def _alias(alias: Alias) -> dict[str, Any]:
    return {
        "name": alias.name,
        "ok": alias.ok,
        "backends": [asdict(backend) for backend in alias.backends],
        "resolved": None if alias.resolved is None else sorted(alias.resolved),
    }


def _port(check: PortCheck) -> dict[str, Any]:
    return {
        "number": check.port.number,
        "protocol": check.port.protocol,
        "address": check.address,
        "ok": check.ok,
        "arrives": check.arrives,
        "listens": check.listens,
        "bound": list(check.bound),
        "other_ports": list(check.other_ports),
        "detail": port_words(check),
    }


def _calls(calls: Calls) -> dict[str, Any]:
    return {
        "address": calls.address,
        "port": calls.port,
        "ok": calls.verdict.ok,
        "detail": calls.verdict.detail,
        "seen_as": list(calls.seen_as),
    }


def _way(way: Way) -> dict[str, Any]:
    return {
        "from": way.source,
        "to": way.target,
        "address": way.address,
        "arrives": way.arrives,
        "echo": _echo(way.echo) if way.echo else None,
        "hops": [_hop(hop) for hop in way.hops],
    }


def _echo(echo: Echo) -> dict[str, Any]:
    return asdict(echo) | {"refusals": list(echo.refusals)}


def _hop(hop: Hop) -> dict[str, Any]:
    return {
        "kind": hop.kind.value,
        "host": hop.space.host,
        "namespace": hop.space.name,
        "path": hop.space.path,
        "name": hop.name,
        "what": hop.what,
        "shows": list(hop.shows),
        "mtu": hop.mtu,
        "ok": hop.ok,
        "problems": [{"seen": p.seen, "fix": p.fix} for p in hop.problems],
        "seen": asdict(hop.seen) if hop.seen else None,
    }
