"""The server's knowledge of all hosts' containers, and what each caller may see of it."""

from __future__ import annotations

import threading
import time
from collections import deque
from typing import Any, NamedTuple

from overweave.agent.model.compose_insides import is_one_off
from overweave.agent.model.shared_containers import (
    DROP,
    HOST_LABEL,
    HOSTS,
    MAX_CONTAINERS,
    SET,
    WHOLE,
    SharedContainer,
    identify_service,
    spans_hosts,
)

from .label_vote import LabelVote

MAX_CHANGES = 4096


class Change(NamedTuple):
    serial: int
    nanoseconds: int
    host: str
    old: SharedContainer | None
    new: SharedContainer | None


class FleetView:
    """Hold ``lock`` for each use. It is notified of each message from the monitor. This host's name is ""."""

    def __init__(self) -> None:
        self.lock, self.serial, self.host = threading.Condition(), 0, ""
        self.changes: deque[Change] = deque(maxlen=MAX_CHANGES)
        self.listed: dict[str, int] = {}
        """The ``serial`` at each caller's last list."""
        self._containers: dict[str, dict[str, SharedContainer]] = {"": {}}
        self._offered: dict[str, dict[str, SharedContainer]] = {"": {}}
        """The same without those that should get no requests: the stopping, the outvoted, and one-offs."""
        self._votes: dict[tuple[str, str], LabelVote] = {}
        self._peers: list[str] = []
        self._answered: dict[str, set[str] | None] = {}
        """The networks for which each host's list is complete; None for all."""

    def apply_message(self, host: str, kind: str, *values: Any) -> None:
        """Apply a message of the monitor. Raises `ValueError` and `TypeError`."""
        own = self._containers.setdefault(host, {})
        self._offered.setdefault(host, {})
        if kind == SET:
            container = SharedContainer.decode(*values)
            if container.id in own or sum(map(len, self._containers.values())) < MAX_CONTAINERS:
                self._replace(host, container.id, container)
        elif kind == DROP:
            self._replace(host, str(*values), None)
        elif kind == WHOLE:
            networks, ids = values
            self._answered[host] = None if networks is None else set(networks)
            for key in own.keys() - set(ids):
                self._replace(host, key, None)
        elif kind == HOSTS:
            self.host, self._peers = values
            for former in self._containers.keys() - {"", *self._peers}:
                self.apply_message(former, WHOLE, [], [])
                del self._containers[former], self._offered[former], self._answered[former]
        self.lock.notify_all()

    def _replace(self, host: str, key: str, new: SharedContainer | None) -> None:
        old = self._containers[host].pop(key, None)
        if new:
            self._containers[host][key] = new
        else:
            self.listed.pop(key, None)
        if old == new:
            return
        for other in self._update_votes((host, key), old, new) - {(host, key)}:
            self._update_offer(*other)
        self._update_offer(host, key)

    def _update_votes(
        self, key: tuple[str, str], old: SharedContainer | None, new: SharedContainer | None
    ) -> set[tuple[str, str]]:
        """Return the replicas for which a vote now has another result."""
        before, after = (container and identify_service(container.labels) for container in (old, new))
        changed = set()
        if before and before != after:
            changed |= self._votes[before].replace_replica(key, None)
            if not self._votes[before].replicas:
                del self._votes[before]
        if after:
            changed |= self._votes.setdefault(after, LabelVote()).replace_replica(key, new)
        return changed

    def _update_offer(self, host: str, key: str) -> None:
        old, new = self._offered[host].pop(key, None), self._containers[host].get(key)
        if new and self._takes_requests(host, new):
            self._offered[host][key] = new
        else:
            new = None
        if old != new:
            self.serial += 1
            self.changes.append(Change(self.serial, time.time_ns(), host, old, new))

    def _takes_requests(self, host: str, container: SharedContainer) -> bool:
        service = identify_service(container.labels)
        is_outvoted = service and (host, container.id) in self._votes[service].outvoted
        return not (container.is_stopping or is_outvoted or is_one_off(container.labels))

    def find_caller(self, container_id: str) -> SharedContainer | None:
        found = self._containers[""].get(container_id)
        return found if found and found.networks is not None and self.host else None

    def is_complete(self, caller: SharedContainer) -> bool:
        """Return whether every host has answered for the caller's networks, or is dead."""
        needed = set(filter(spans_hosts, caller.endpoints))
        answers = (self._answered.get(peer, set()) for peer in self._peers)
        return all(networks is None or needed <= networks for networks in answers)

    def _limit(
        self, caller: SharedContainer, host: str, container: SharedContainer
    ) -> SharedContainer | None:
        return container.limit_to([key for key in caller.endpoints if not host or spans_hosts(key)])

    def show(
        self, caller: SharedContainer, host: str, container: SharedContainer | None
    ) -> SharedContainer | None:
        """Return a container as the caller sees it, or None."""
        seen = self._limit(caller, host, container) if container else None
        return seen and seen._replace(labels={**seen.labels, HOST_LABEL: host or self.host})

    def list_containers(self, caller: SharedContainer) -> list[SharedContainer]:
        shown = (self.show(caller, host, c) for host, own in self._offered.items() for c in own.values())
        return list(filter(None, shown))

    def find_container(self, caller: SharedContainer, word: str) -> SharedContainer | None:
        """Look a container up by its ID, its name, or the start of its ID. This host's come first."""
        # A proxy inspects each ID of its list, and would have no server if they were withdrawn in between.
        for host, own in self._containers.items():
            if found := self.show(caller, host, own.get(word)):
                return found
        listed = self.list_containers(caller)
        matches = [c for c in listed if c.name == f"/{word}"] or [c for c in listed if c.id.startswith(word)]
        return matches[0] if matches else None

    def build_report(self) -> dict[str, Any]:
        """Return the checksums of what each caller gets, by caller, host and container."""
        callers = filter(None, map(self.find_caller, self._containers[""]))
        return {
            caller.id: {
                host or self.host: {
                    key: seen.compute_checksums()
                    for key, c in own.items()
                    if (seen := self._limit(caller, host, c))
                }
                for host, own in self._containers.items()
            }
            for caller in callers
        }
