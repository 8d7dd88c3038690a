"""Gives a step the store's client with the API that it needs."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import cast

from overweave.backends.cluster_store.clients.protocols import ClusterStore, EtcdStore
from overweave.core.errors import StoreError
from overweave.remote.steps.context import StepContext, V


def get_consul(context: StepContext, host: str = "") -> ClusterStore:
    """Return the store as a Consul client, through the given host or any."""
    return cast(ClusterStore, context.at(host))


def get_etcd(context: StepContext, host: str) -> EtcdStore:
    """Return the store as an etcd client, through the given host."""
    return cast(EtcdStore, context.at(host))


def ignore_store_errors(request: Callable[[], V]) -> Callable[[], V | None]:
    """Wrap ``request`` so that it returns None instead of raising `StoreError`, for use as a condition to
    wait for."""

    def try_request() -> V | None:
        """Return the request's result, or None if it raises `StoreError`."""
        with suppress(StoreError):
            return request()
        return None

    return try_request
