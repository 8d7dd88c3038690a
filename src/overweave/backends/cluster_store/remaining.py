"""The live state of the hosts that stay when one leaves. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from overweave.overlay.addresses import addresses
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.consul import Member
from overweave.remote.facts.store.records import Endpoint

from .placement import mark_servers


def without_host(live: Live, names: Collection[str]) -> Live:
    """The fleet and its facts with these hosts only, as a deployment of them would see them."""
    others = limited_to(live, names)
    hosts = tuple(host for host in live.fleet.hosts if host.name in names)
    others = others.with_fleet(mark_servers(replace(live.fleet, hosts=hosts), others.facts.hosts))
    advertise, _ = addresses(others.facts)
    return replace(others, chosen={name: a.address for name, a in advertise.items()})


def limited_to(live: Live, names: Collection[str]) -> Live:
    """The facts of these hosts only."""
    fleet_facts = live.facts
    facts = replace(
        fleet_facts,
        hosts={name: host for name, host in fleet_facts.hosts.items() if name in names},
        views={name: view for name, view in fleet_facts.views.items() if name in names},
    )
    return replace(
        live,
        facts=facts,
        hosts={name: host for name, host in live.hosts.items() if name in names},
        chosen={name: address for name, address in live.chosen.items() if name in names},
    )


def without_engine(live: Live, address: str, held: Collection[str] = ()) -> Live:
    """The state once no host knows the engine at this address any more. ``held`` are the endpoints that this
    engine gives back itself."""
    views = {
        name: replace(view, members=tuple(m for m in view.members if str(m.address) != address))
        for name, view in live.facts.views.items()
    }
    records = live.records
    if records is not None:
        nodes = frozenset(node for node in records.nodes if node.rpartition(":")[0] != address)
        endpoints = tuple(e for e in records.endpoints if e.id not in held)
        records = replace(records, nodes=nodes, endpoints=endpoints)
    return replace(live, facts=replace(live.facts, views=views), records=records)


def still_answers(live: Live, members: Sequence[Member], address: str) -> bool:
    """Whether an engine or a store agent at this address still answers its peers."""
    return any(
        m.alive and str(m.address) == address for view in live.facts.views.values() for m in view.members
    ) or any(m.alive and m.address == address for m in members)


def endpoints_at(live: Live, address: str) -> tuple[Endpoint, ...]:
    """The endpoints that the store records at this address."""
    return tuple(e for e in (live.records.endpoints if live.records else ()) if e.locator == address)
