"""Ports that the overlay needs, and that another program has."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error
from overweave.remote.facts.between.report import Port, Taken
from overweave.remote.facts.fleet import FleetFacts

from .needed_ports import Need, needs


def ports(facts: FleetFacts) -> list[Finding]:
    findings: dict[tuple[str, Port], Finding] = {}
    for name, taken, need in in_use(facts):
        if taken.process not in need.owners:
            findings.setdefault((name, taken.port), _port_taken(name, taken, need))
    return list(findings.values())


def in_use(facts: FleetFacts) -> Iterator[tuple[str, Taken, Need]]:
    """The needed ports on which something listens already, each after its host."""
    if facts.pairs is None:
        return
    wanted = {need.port: need for need in needs(facts)}
    for name, end in facts.pairs.ends.items():
        yield from ((name, taken, wanted[taken.port]) for taken in end.taken if taken.port in wanted)


def _port_taken(name: str, taken: Taken, need: Need) -> Finding:
    who = f"{taken.process} (pid {taken.pid})" if taken.process else "something that has no process"
    state = f"is taken by {who}" if taken.errno == "EADDRINUSE" else f"can't be opened ({taken.errno})"
    return error(
        "ports.taken",
        f"{taken.port} at {taken.address} {state}",
        matters=need.matters,
        fix=f"`ss -Hlnp{taken.port.protocol[0]} sport = :{taken.port.number}` shows the program: stop it, or "
        "let it use another port",
        host=name,
    )
