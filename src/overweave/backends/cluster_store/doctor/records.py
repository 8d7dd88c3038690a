"""The store's records of networks: reading them, and how full their subnets and values are."""

from __future__ import annotations

from dataclasses import replace

from overweave.backends.cluster_store.connection import store_client
from overweave.core.findings import error, warning
from overweave.core.parallel import each
from overweave.overlay.doctor.endpoints import FULL
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places, doubtful
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live, inspect
from overweave.remote.facts.store import records as store_records
from overweave.remote.facts.store.records import Records


def with_records(session: Session, live: Live) -> Live:
    """Adds the store's records, and what the engines say of the containers whose endpoints look stale."""
    live = replace(live, records=_read_records(session, live.facts))
    doubts = doubtful(live)
    if not doubts:
        return live
    inspected = each(
        doubts, lambda name: inspect(session.hosts[name], sorted(doubts[name])), cancel=session.cancel
    ).all()
    more = {name: replace(live.hosts[name], inspected=endpoints) for name, endpoints in inspected.items()}
    return replace(live, hosts={**live.hosts, **more})


def _read_records(session: Session, facts: FleetFacts) -> Records | None:
    if facts.store is None or not facts.store.leader:
        return None
    return store_records.parse_records(store_client(session).tree(store_records.ROOT))


VALUE_LIMIT = 512 * 1024
"""The size of the largest value that Consul takes (``Value exceeds 524288 byte limit``)."""


def addresses(live: Live, places: Places) -> list[Fault]:
    faults = []
    for pool in live.records.pools if live.records else ():
        if pool.used > FULL * pool.mask.bits:
            make = error if pool.used >= pool.mask.bits else warning
            seen = f"{pool.used} of {pool.mask.bits} addresses of {pool.subnet} are in use"
            matters = "a container that finds none does not start (moby#43052)"
            fix = "remove containers that nobody needs, or recreate the network with a larger subnet"
            faults.append(Fault(make("addresses.use", seen, matters=matters, fix=fix)))
    return faults


def values(live: Live, places: Places) -> list[Fault]:
    faults = []
    for key, size in live.records.sizes.items() if live.records else ():
        if size > VALUE_LIMIT // 2:
            seen = f"the value of {key} has {size} bytes, of {VALUE_LIMIT} that the store takes"
            matters = "beyond that, no container can join or leave (classicswarm#1941)"
            faults.append(Fault(warning("store.values", seen, matters=matters, fix="remove unused networks")))
    return faults


def unreadable(live: Live, places: Places) -> list[Fault]:
    keys = live.records.unreadable if live.records else ()
    return [
        Fault(warning("store.values", f"the store's value of {key} can't be read, and was not checked"))
        for key in keys[:10]
    ]
