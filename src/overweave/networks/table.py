"""The table of all networks, readable also for 25 hosts. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from overweave.remote.facts.networks import HostNetworks
from overweave.remote.steps import some

from .model import Presence, Row
from .records import UNKNOWN, Record

PREDEFINED = ("bridge", "docker_gwbridge", "host", "none")
"""Networks that engines create themselves; they come last."""


def rows(answers: Mapping[str, HostNetworks], known: Mapping[str, Sequence[Record]]) -> tuple[Row, ...]:
    """A network of many hosts has the same id on all of them, and is one row. Local networks share a row if
    their name, driver and flags are equal."""
    groups: dict[tuple[object, ...], dict[str, Record]] = {}
    records = {r.fact.id: r for of_host in known.values() for r in of_host if r.listed}
    for host, of_host in known.items():
        for record in of_host:
            # Another engine may list what this one does not list now.
            groups.setdefault(_network_key(records.get(record.fact.id, record)), {})[host] = record
    known_ids = {a.plug.id for of_host in known.values() for record in of_host for a in record.attached}
    table = []
    for hosts in groups.values():
        first = next((r for r in hosts.values() if r.listed), next(iter(hosts.values())))
        foreign = {p.id: p.name for r in hosts.values() for p in r.foreign if p.id not in known_ids}
        table.append(
            Row(
                name=first.fact.name,
                driver=first.fact.driver,
                scope=first.fact.scope,
                flags=first.flags,
                hosts={host: _presence(answers[host], record) for host, record in hosts.items()},
                elsewhere=tuple(sorted(foreign.values())),
            )
        )
    return tuple(sorted(table, key=_order))


def _network_key(record: Record) -> tuple[object, ...]:
    fact = record.fact
    # If no engine lists a network, only its driver shows whether it spans hosts.
    if fact.scope == "local" or not fact.driver:
        return fact.name, fact.driver, record.flags
    return (fact.id,)


def _presence(host: HostNetworks, record: Record) -> Presence:
    # Either the engine's containers or its networks are enough to count endpoints.
    known = host.containers is not None or host.networks is not None
    return Presence(
        id=record.fact.id,
        subnets=record.fact.subnets,
        vnis=record.vnis,
        endpoints=len(record.attached) if known else None,
        listed=record.listed,
    )


def _order(row: Row) -> tuple[object, ...]:
    return row.scope == "local", row.name in PREDEFINED and row.scope == "local", row.name, row.driver


def notes(rows: Sequence[Row], answered: Collection[str]) -> Iterator[str]:
    """What people easily overlook in the table, each with the next step. ``answered`` are the hosts whose
    engines listed their networks."""
    for name in dict.fromkeys(row.name for row in rows):
        wide = [row for row in rows if row.name == name and row.scope not in ("local", UNKNOWN)]
        if len(wide) > 1:
            yield (
                f"{len(wide)} separate networks have the name {name}: containers on one don't reach those on "
                "another; `fab status` shows which host has which"
            )
    for row in rows:
        hidden = [host for host, presence in row.hosts.items() if not presence.listed and host in answered]
        if hidden:
            yield (
                f"{row.name}: containers are on it, but the engine of {some(hidden)} does not list it: "
                "is its store away? `fab store-status` shows it"
            )
        if row.elsewhere:
            count = len(row.elsewhere)
            yield (
                f"{row.name}: {count} endpoint{'s' * (count > 1)} on none of these hosts "
                f"({some(row.elsewhere)}): on others, or stale; `fab doctor` over all hosts knows"
            )
