"""Inspects a Consul that Overweave does not run, as one host sees it, and changes nothing there."""

from __future__ import annotations

import contextlib

from overweave.backends.cluster_store.clients.protocols import ClusterStore
from overweave.core.errors import ConnectionProblem, StoreError
from overweave.core.frozen import frozen
from overweave.core.model import Store
from overweave.core.protocols import Reader
from overweave.remote.facts.store.records import ROOT_PREFIX

from . import consul as store_facts
from .engine_proxy import ENVIRONMENT_QUERY, NO_PROXY, EngineProxy, parse_engine_proxy


@frozen
class ExternalStoreFacts:
    """The state of an external Consul, as one host sees it.

    - ``unreached``: the reason why the host can't connect to Consul; "" if it can.
    - ``leader``: Consul's leader; "" while it has none.
    - ``version``: Consul's version; "" if it does not report one.
    - ``refuses``: Consul's error for a request that Docker engines also make; "" without an error.
    - ``proxy``: the proxy settings of the host's Docker engine.
    """

    unreached: str = ""
    leader: str = ""
    version: str = ""
    refuses: str = ""
    proxy: EngineProxy = NO_PROXY


def gather_external_store(reader: Reader, store: ClusterStore, store_config: Store) -> ExternalStoreFacts:
    """Check an externally run Consul from one host: reachability, leader, version, read access, and the
    engine's proxy settings.

    Raises only errors of the connection to that host.
    """
    try:
        reader.stream(store_config.external, store_config.port).close()
    except ConnectionProblem as e:
        return ExternalStoreFacts(unreached=e.message)
    (proxy_result,) = reader.ask(ENVIRONMENT_QUERY)
    proxy = parse_engine_proxy(proxy_result)
    leader, version = store.leader(), ""
    if not leader:
        return ExternalStoreFacts()
    with contextlib.suppress(StoreError):
        version = store_facts.fetch_agent_info(store).version
    try:
        store.keys(ROOT_PREFIX)
        store.sessions()
    except StoreError as e:
        return ExternalStoreFacts("", leader, version, e.message, proxy)
    return ExternalStoreFacts("", leader, version, proxy=proxy)
