"""The store's records of networks: reading them, and how full their subnets and values are."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.backends.cluster_store.connection import make_store_client
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.checks.doctor.endpoints import report_pool_usage
from overweave.core.findings import warning
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places, list_containers_to_inspect
from overweave.fleet.session import Session
from overweave.remote.facts.live import Live, inspect_endpoint_ids
from overweave.remote.facts.store import records as store_records


def gather_store_records(session: Session, live: Live) -> Live:
    """Return the hosts' observed state, ``live``, extended by Docker's network data from the store, and by an
    inspection of the containers whose endpoints look stale."""
    if live.facts.part(ClusterFacts).led_store is None:
        return live
    live = replace(live, records=parse_records(make_store_client(session).tree(store_records.ROOT_PREFIX)))
    doubts = list_containers_to_inspect(live)
    inspected = session.each(
        doubts, lambda name: inspect_endpoint_ids(session.hosts[name], sorted(doubts[name]))
    ).all()
    updated_hosts = {
        name: replace(live.hosts[name], inspected=endpoints) for name, endpoints in inspected.items()
    }
    return replace(live, hosts={**live.hosts, **updated_hosts})


MAX_VALUE_BYTES = 512 * 1024
"""The size of the largest value that Consul takes (``Value exceeds 524288 byte limit``)."""


def check_pool_usage(live: Live, places: Places) -> Iterator[Fault]:
    """Report address pools that are nearly full."""
    for pool in live.records.pools if live.records else ():
        yield from report_pool_usage(str(pool.subnet), pool.used, pool.mask.bits)


def check_value_sizes(live: Live, places: Places) -> Iterator[Fault]:
    """Warn about values in the store that exceed half of Consul's size limit."""
    for key, size in live.records.sizes.items() if live.records else ():
        if size > MAX_VALUE_BYTES // 2:
            seen = f"the value of {key} has {size} bytes, of {MAX_VALUE_BYTES} that the store takes"
            matters = "beyond that, no container can join or leave (classicswarm#1941)"
            yield Fault(warning("store.values", seen, matters=matters, fix="remove unused networks"))


def check_unreadable_values(live: Live, places: Places) -> Iterator[Fault]:
    """Warn about up to ten keys in the store whose values could not be parsed."""
    for key in live.records.unreadable[:10] if live.records else ():
        yield Fault(warning("store.values", f"the store's value of {key} can't be read, and was not checked"))
