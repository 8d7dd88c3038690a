"""Keeps the detours in the namespaces of this host's clients, and logs them."""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.translations import read_detours, read_targets, write_detours
from overweave.agent.model.detours import DETOUR_SECONDS

from .detours import Replica, Standing, compose_detours
from .state import NOTICE, WARNING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from .local_containers import LocalContainer

RENEW_SECONDS = 10


class Written(NamedTuple):
    """A client's detours, the addresses that were lost then, and when that was."""

    table: dict[str, str]
    lost: frozenset[str]
    time: float


class DetourWriter:
    """Writes into a client only what has changed, or is due for renewal."""

    def __init__(self) -> None:
        self._detours: Mapping[Replica, Replica] = {}
        self._written: dict[str, Written] = {}
        self._failing: set[str] = set()

    def apply(
        self,
        detours: Mapping[Replica, Replica],
        standings: Mapping[Replica, Standing],
        containers: Iterable[LocalContainer],
        takes_detours: Callable[[LocalContainer], bool],
    ) -> None:
        """Give exactly these detours to those of their clients that take any."""
        silent = (replica for replica in detours if standings[replica].is_lost)
        lost = frozenset(address for one in silent for address in (one.address, one.address6) if address)
        clients = {c.namespace: c for c in containers if c.namespace and not c.is_anchor}
        self._written = {path: written for path, written in self._written.items() if path in clients}
        self._failing &= clients.keys()
        taken: dict[Replica, Replica] = {}
        for client in clients.values():
            own = [pair for pair in detours.items() if is_client_of(client, pair[0])]
            own = own if own and takes_detours(client) else []
            taken.update(own)
            if own or client.namespace in self._written:
                self._try_writing(client, own, lost if own else frozenset())
        for line in format_detour_changes(self._detours, taken, standings):
            _log(line)
        self._detours = taken

    def _try_writing(
        self, client: LocalContainer, detours: list[tuple[Replica, Replica]], lost: frozenset[str]
    ) -> None:
        try:
            with enter_namespace(client.namespace):
                self._write(client.namespace, detours, lost)
            self._failing.discard(client.namespace)
        except FileNotFoundError:
            pass  # It has just ended.
        except OSError as e:
            if client.namespace not in self._failing:
                _log(f"{WARNING}can't lead {client.name} to another replica: {e.strerror or e}")
            self._failing.add(client.namespace)

    def _write(self, path: str, detours: list[tuple[Replica, Replica]], lost: frozenset[str]) -> None:
        # `up` mends the detours that it finds, but may have written between our read and our write.
        used = None
        while used != (targets := read_targets()):
            self._write_table(path, compose_detours(detours, targets), lost)
            used = targets

    def _write_table(self, path: str, table: dict[str, str], lost: frozenset[str]) -> None:
        last, now = self._written.get(path), time.monotonic()
        is_same = last is not None and (last.table, last.lost) == (table, lost) and read_detours() == table
        if last and is_same and now < last.time + RENEW_SECONDS:
            return
        write_detours(table, DETOUR_SECONDS, () if is_same else lost)
        self._written[path] = Written(table, lost, now)
        if not table:
            del self._written[path]


def is_client_of(container: LocalContainer, replica: Replica) -> bool:
    """Return whether a container may call a replica. Its own service does not count: a
    health check may call its own container by name."""
    return replica.network in container.addresses and container.service != replica.service


def format_detour_changes(
    before: Mapping[Replica, Replica], after: Mapping[Replica, Replica], standings: Mapping[Replica, Standing]
) -> Iterator[str]:
    """Yield a journal line, with its priority, for each detour that has begun, moved or ended."""
    for replica, target in after.items():
        if before.get(replica) != target:
            yield (
                f"{WARNING}detour: {_describe_replica(replica)} {standings[replica].fault}; "
                f"its clients are led to {target.address} ({target.host})"
            )
    for replica in before:
        if replica not in after:
            yield f"{NOTICE}detour ended: {_describe_replica(replica)}"


def _describe_replica(replica: Replica) -> str:
    return f"{replica.service} at {replica.address} ({replica.host})"


def _log(line: str) -> None:
    # In one piece, since the rounds log from another thread.
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()
