"""Steps that restore the store from a backup."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from overweave.core.errors import DeadlineExceeded, StoreError
from overweave.core.waiting import wait_until
from overweave.remote.facts.credentials import Credentials
from overweave.remote.facts.store import consul as store_facts
from overweave.remote.facts.store.record_keys import COUNTS
from overweave.remote.facts.store.records import ENDPOINTS, NETWORKS, NODES, OVERLAYS, ROOT

from .base import HostStep, no_undo
from .store_access import admit
from .store_keys import KeyWrite
from .world import World

LEADER_SECONDS = 30.0
ROUNDS = 5
REGISTERED_SECONDS = 45.0
"""Two heartbeats of the largest fleet: an engine that is not back by then needs a restart."""


@dataclass(frozen=True)
class RestoreStore(HostStep):
    """Replace all data in the store with a ``snapshot``.

    ``label`` describes the backup. ``engines`` has the name under which each host's engine must be registered
    after that. ``credentials`` are the present ones: the backup may be older.
    """

    label: str
    snapshot: bytes = field(repr=False)
    engines: Mapping[str, str] = field(repr=False)
    credentials: Credentials | None = field(default=None, repr=False)
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"replace all data in the store with the backup {self.label}"

    def run(self, world: World) -> None:
        """Raises `StoreError` if the store refuses the snapshot, and `DeadlineExceeded` if it then elects no
        leader. An engine that does not come back is only reported: the checkup after this deals with it."""
        world.consul().restore(self.snapshot)
        wait_until(
            lambda: world.consul().leader(),
            what="the restored store has elected no leader",
            seconds=LEADER_SECONDS,
            clock=world.clock,
            host=self.host,
            hint=f"see `{world.logs}` on the host",
        )
        if self.credentials:
            admit(self.credentials, world)
        wait_until(
            lambda: agents_known(self.host, world),
            what="the restored store does not know its own agents",
            seconds=LEADER_SECONDS,
            clock=world.clock,
            host=self.host,
            hint=f"see `{world.logs}` on the host",
        )
        # The snapshot may have an engine's key without the engine: only a key with a session counts.
        _engines_back(self.engines, world, lambda: world.consul().holders(NODES))

    undo = no_undo("no single host can roll back the store of the whole fleet")


@dataclass(frozen=True)
class RestoreKeys(HostStep):
    """Replace all data in a store in etcd with these ``keys``, except for the registrations of engines. Keys
    that have the right value are left alone."""

    label: str
    keys: Mapping[str, bytes] = field(repr=False)
    engines: Mapping[str, str] = field(repr=False)
    destructive: ClassVar[bool] = True

    def __str__(self) -> str:
        return f"replace all data in the store with the backup {self.label}"

    def run(self, world: World) -> None:
        """Write each key only if its value has not changed since it was read, and repeat that until all are
        right: engines write at the same time. Raises `StoreError` if that never ends. An engine that does not
        come back is only reported."""
        for _ in range(ROUNDS):
            present = {k: v for k, v in world.store.tree(ROOT).items() if not k.startswith(NODES)}
            if present == self.keys:
                break
            changed = [write for write in to_write(present, self.keys) if not _written(write, world)]
            if changed:
                world.progress(self.host, f"{len(changed)} keys have changed in the meantime: try again")
        else:
            raise StoreError(
                f"the store still differs from the backup after {ROUNDS} tries: engines keep writing to it",
                host=self.host,
                hint="run the same command again while no containers start or stop",
            )
        _engines_back(self.engines, world, lambda: world.store.tree(NODES))

    undo = no_undo("no single host can roll back the store of the whole fleet")


def to_write(present: Mapping[str, bytes], wanted: Mapping[str, bytes]) -> list[KeyWrite]:
    """The writes that turn the present keys into the wanted ones.

    Taken addresses are written first, so that nobody else gets them, then the parts of a network, and the
    network itself last. Keys are deleted in the opposite order.
    """
    deleted = sorted(present.keys() - wanted.keys(), key=_rank, reverse=True)
    written = sorted((key for key, value in wanted.items() if present.get(key) != value), key=_rank)
    return [
        *(KeyWrite(key, present[key], None) for key in deleted),
        *(KeyWrite(key, present.get(key), wanted[key]) for key in written),
    ]


def _rank(key: str) -> tuple[int, str]:
    order = (OVERLAYS, ENDPOINTS, COUNTS, NETWORKS)
    return next((n for n, prefix in enumerate(order, 1) if key.startswith(prefix)), 0), key


def _written(write: KeyWrite, world: World) -> bool:
    return world.store.swap(write.key, write.old, write.new)


def agents_known(host: str, world: World) -> bool:
    """Register agents again that the store knows under an old id, as happens when a server was replaced. The
    progress is shown for ``host``. Returns False if the store does not answer."""
    store = world.consul()
    with contextlib.suppress(StoreError):
        for member in store_facts.stale_nodes(store_facts.nodes(store), store_facts.members(store)):
            world.progress(host, f"register the store's agent on {member.name} under its new id")
            store.register_anew(member.name, member.id, member.address)
        return True
    return False


def _engines_back(
    engines: Mapping[str, str], world: World, registered: Callable[[], Mapping[str, object]]
) -> None:
    missing = list(engines)

    def back() -> bool:
        with contextlib.suppress(StoreError):
            held = registered()
            missing[:] = [host for host, node in engines.items() if f"{NODES}{node}" not in held]
        return not missing

    try:
        wait_until(back, what="", seconds=REGISTERED_SECONDS, clock=world.clock)
    except DeadlineExceeded:
        for host in missing:
            world.progress(host, f"warning: the engine is not registered after {REGISTERED_SECONDS:g} s")
