"""The store's records of networks: reading them, and how full their subnets and values are."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.backends.cluster_store.connection import store_client
from overweave.core.findings import warning
from overweave.overlay.doctor.endpoints import filling
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places, doubtful
from overweave.overlay.session import Session
from overweave.remote.facts.live import Live, inspect
from overweave.remote.facts.store import records as store_records


def with_records(session: Session, live: Live) -> Live:
    """Adds the store's records, and what the engines say of the containers whose endpoints look stale."""
    if live.facts.led_store is None:
        return live
    live = replace(live, records=store_records.parse_records(store_client(session).tree(store_records.ROOT)))
    doubts = doubtful(live)
    inspected = session.each(doubts, lambda name: inspect(session.hosts[name], sorted(doubts[name]))).all()
    more = {name: replace(live.hosts[name], inspected=endpoints) for name, endpoints in inspected.items()}
    return replace(live, hosts={**live.hosts, **more})


VALUE_LIMIT = 512 * 1024
"""The size of the largest value that Consul takes (``Value exceeds 524288 byte limit``)."""


def addresses(live: Live, places: Places) -> Iterator[Fault]:
    for pool in live.records.pools if live.records else ():
        yield from filling(str(pool.subnet), pool.used, pool.mask.bits)


def values(live: Live, places: Places) -> Iterator[Fault]:
    for key, size in live.records.sizes.items() if live.records else ():
        if size > VALUE_LIMIT // 2:
            seen = f"the value of {key} has {size} bytes, of {VALUE_LIMIT} that the store takes"
            matters = "beyond that, no container can join or leave (classicswarm#1941)"
            yield Fault(warning("store.values", seen, matters=matters, fix="remove unused networks"))


def unreadable(live: Live, places: Places) -> Iterator[Fault]:
    for key in live.records.unreadable[:10] if live.records else ():
        yield Fault(warning("store.values", f"the store's value of {key} can't be read, and was not checked"))
