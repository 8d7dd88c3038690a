"""Inspects a Consul that Overweave does not run, as one host sees it, and changes nothing there."""

from __future__ import annotations

import contextlib

from overweave.core.errors import ConnectionProblem, StoreError
from overweave.core.frozen import frozen
from overweave.core.model import Store
from overweave.core.protocols import Reader
from overweave.core.store_protocols import ClusterStore
from overweave.remote.facts.engine_proxy import NO_PROXY, QUERY, EngineProxy, parse_engine_proxy

from . import consul as store_facts
from .records import ROOT


@frozen
class External:
    """``unreached`` says why there is no connection to it. ``leader`` is "" while it has none. ``version`` is
    "" if the store does not say it. ``refuses`` is the store's error to a question that engines also ask.
    ``proxy`` is that of the host's engine."""

    unreached: str = ""
    leader: str = ""
    version: str = ""
    refuses: str = ""
    proxy: EngineProxy = NO_PROXY


def gather_external_store(reader: Reader, store: ClusterStore, where: Store) -> External:
    """Ask ``store`` from the host of ``reader``. Raises only errors of the connection to that host."""
    try:
        reader.stream(where.external, where.port).close()
    except ConnectionProblem as e:
        return External(unreached=e.message)
    (shown,) = reader.ask(QUERY)
    proxy = parse_engine_proxy(shown)
    leader, version = store.leader(), ""
    if not leader:
        return External()
    with contextlib.suppress(StoreError):
        version = store_facts.agent(store).version
    try:
        store.keys(ROOT)
        store.sessions()
    except StoreError as e:
        return External("", leader, version, e.message, proxy)
    return External("", leader, version, proxy=proxy)
