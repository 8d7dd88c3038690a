"""The table of all networks, readable also for 25 hosts. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE
from overweave.core.model import IDLE_PREFIXES
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.steps import abbreviate_names

from .model import NetworkPresence, NetworkRow
from .records import UNKNOWN, NetworkRecord

PREDEFINED = ("bridge", GATEWAY_BRIDGE, "host", "none")
"""Networks that engines create themselves; they come last."""


def build_network_rows(
    answers: Mapping[str, HostNetworks], records_by_host: Mapping[str, Sequence[NetworkRecord]]
) -> tuple[NetworkRow, ...]:
    """Group the hosts' networks into sorted table rows. A network that spans hosts has the same id on all of
    them, and is one row. Local networks share a row if their name, driver and flags are equal."""
    groups: dict[tuple[object, ...], dict[str, NetworkRecord]] = {}
    records = {r.fact.id: r for host_records in records_by_host.values() for r in host_records if r.listed}
    for host, of_host in records_by_host.items():
        for record in of_host:
            # Another engine may list what this one does not list now.
            groups.setdefault(_make_grouping_key(records.get(record.fact.id, record)), {})[host] = record
    known_ids = {
        a.plug.id
        for host_records in records_by_host.values()
        for record in host_records
        for a in record.attached
    }
    table = []
    for hosts in groups.values():
        first = next((r for r in hosts.values() if r.listed), next(iter(hosts.values())))
        foreign = {p.id: p.name for r in hosts.values() for p in r.foreign if p.id not in known_ids}
        table.append(
            NetworkRow(
                name=first.fact.name,
                driver=first.fact.driver,
                scope=first.fact.scope,
                flags=first.flags,
                hosts={host: _build_presence(answers[host], record) for host, record in hosts.items()},
                elsewhere=tuple(sorted(foreign.values())),
            )
        )
    return tuple(sorted(table, key=_make_row_sort_key))


def _make_grouping_key(record: NetworkRecord) -> tuple[object, ...]:
    """Return what networks must share to be one table row: the ID for multi-host networks, and name, driver
    and flags for local ones."""
    fact = record.fact
    # If no engine lists a network, only its driver shows whether it spans hosts.
    if fact.scope == "local" or not fact.driver:
        return fact.name, fact.driver, record.flags
    return (fact.id,)


def _build_presence(host: HostNetworks, record: NetworkRecord) -> NetworkPresence:
    """Summarise a network on one host for the table: its ID, subnets, VNIs and number of endpoints."""
    # Either the engine's containers or its networks are enough to count endpoints.
    can_count = host.containers is not None or host.networks is not None
    return NetworkPresence(
        id=record.fact.id,
        subnets=record.fact.subnets,
        vnis=record.vnis,
        endpoints=len(record.attached) if can_count else None,
        listed=record.listed,
        anchors=sum(endpoint.holder.startswith(IDLE_PREFIXES) for endpoint in record.attached),
    )


def _make_row_sort_key(row: NetworkRow) -> tuple[object, ...]:
    return row.scope == "local", row.name in PREDEFINED and row.scope == "local", row.name, row.driver


def iter_table_notes(rows: Sequence[NetworkRow], answered: Collection[str]) -> Iterator[str]:
    """Yield warnings to print below the table of networks, each with a next step: duplicate names, networks
    that an engine fails to list, and endpoints on unknown hosts.

    ``answered`` are the hosts whose engines listed their networks.
    """
    for name in dict.fromkeys(row.name for row in rows):
        multi_host_rows = [row for row in rows if row.name == name and row.scope not in ("local", UNKNOWN)]
        if len(multi_host_rows) > 1:
            yield (
                f"{len(multi_host_rows)} separate networks have the name {name}: "
                "containers on one don't reach those on another; `overweave status` shows which host has "
                "which"
            )
    for row in rows:
        hidden = [host for host, presence in row.hosts.items() if not presence.listed and host in answered]
        if hidden:
            yield (
                f"{row.name}: containers are on it, but the engine of {abbreviate_names(hidden)} does not "
                "list it: is its store away? `overweave store-status` shows it"
            )
        if row.elsewhere:
            count = len(row.elsewhere)
            yield (
                f"{row.name}: {count} endpoint{'s' if count > 1 else ''} on none of these hosts "
                f"({abbreviate_names(row.elsewhere)}): on others, or stale; `doctor` over all "
                "hosts knows"
            )
