"""Gives a step the store's client with the API that it needs."""

from __future__ import annotations

from typing import cast

from overweave.backends.cluster_store.clients.protocols import ClusterStore, EtcdStore
from overweave.remote.steps.context import StepContext


def get_consul(context: StepContext, host: str = "") -> ClusterStore:
    """Return the store as a Consul client, through the given host or any."""
    return cast(ClusterStore, context.at(host))


def get_etcd(context: StepContext, host: str) -> EtcdStore:
    """Return the store as an etcd client, through the given host."""
    return cast(EtcdStore, context.at(host))
