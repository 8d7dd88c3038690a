"""Chooses the container to which an address of a service without members leads. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import cycle
from typing import NamedTuple

from overweave.agent.model.addresses import Pin, get_home
from overweave.agent.model.data_keys import parse_key
from overweave.agent.model.detours import is_interchangeable

from .fleet import Attached
from .leases import Leases


class Choice(NamedTuple):
    """The target for the clients that may reach ``any_replica``, and the ``successor`` for all others."""

    any_replica: Pin | None
    successor: Pin | None


class Targets:
    """Deals out the ``own`` containers of a service in turn: a client that remembers two replicas gets two
    others. While a service is on several hosts, a replica's successor is on the same host. No other will do,
    with mounts or without: it may have its data in memory."""

    def __init__(self, leases: Leases, service: str, own: list[Attached]) -> None:
        self._leases, self._service, self._own = leases, service, own
        self._placed = leases.placement["services"].get(service, [])
        self._is_interchangeable = is_interchangeable(leases.placement, service)
        self._best = self._list_best()
        self._turns: dict[str, Iterator[Pin]] = {}

    def choose_for_idle(self, address: str) -> Choice:
        return self._choose(address, self._leases.leases[address]["host"], is_occupied=False)

    def choose_for_hidden(self, found: Attached) -> Choice:
        """Return the serving containers that take the calls of one that does not serve."""
        if not any(map(is_serving, self._own)):
            return Choice(None, None)
        return self._choose(found.endpoint["address"], found.host, is_occupied=True)

    def _choose(self, address: str, host: str, *, is_occupied: bool) -> Choice:
        lease = self._leases.leases.get(address)
        host, has_fellows = (get_home(lease), lease.get("has_fellows")) if lease else (host, False)
        stays = host in self._placed and len(self._placed) > 1
        local = self._deal(host) if stays else None
        best = local if local in self._best else self._deal("")
        if is_occupied:
            is_apart = (stays or has_fellows) and local != best
            successor = None if is_apart or self._has_volume_per_container() else best
        else:
            successor = local or (None if has_fellows else best)
        return Choice(best if self._is_interchangeable else successor, successor)

    def _has_volume_per_container(self) -> bool:
        """Return whether even the containers on one host have different data. They never start first."""
        return any(parse_key(key).service == self._service for key in self._leases.placement["data"])

    def _deal(self, host: str) -> Pin | None:
        """Return the next of the best addresses on a host, or for "" on all."""
        if host not in self._turns:
            self._turns[host] = cycle(self._list_best(host))
        return next(self._turns[host], None)

    def _list_best(self, host: str = "") -> list[Pin]:
        """Return the best addresses on a host, or on all. If nothing serves, clients wait for what is to
        come."""
        own = [found for found in self._own if host in ("", found.host)]
        running = [found for found in own if found.endpoint["is_client"]]
        for group in ([*filter(is_serving, own)], running, own):
            if best := [found for found in group if found.host in self._placed] or group:
                return sorted(map(get_pin, best), key=lambda pin: pin["address"])
        return [
            Pin(address=address, address6=lease["address6"])
            for address, lease in self._leases.leases.items()
            if lease["service"] == self._service and not lease["is_idle"] and host in ("", lease["host"])
        ]


def is_serving(found: Attached) -> bool:
    return found.endpoint["is_ready"] and not found.endpoint["is_hidden"]


def get_pin(found: Attached) -> Pin:
    return Pin(address=found.endpoint["address"], address6=found.endpoint["address6"])
