"""Steps that restore the store from a backup."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Mapping
from dataclasses import field

from overweave.backends.cluster_store.facts import consul as store_facts
from overweave.backends.cluster_store.facts.credentials import Credentials
from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.remote.facts.store.records import (
    ENDPOINT_COUNTS_PREFIX,
    ENDPOINTS_PREFIX,
    NETWORKS_PREFIX,
    NODES_PREFIX,
    OVERLAYS_PREFIX,
    ROOT_PREFIX,
)
from overweave.remote.steps.base import HostStep, no_undo
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.store_waits import LEADER_SECONDS, await_registered

from .clients import get_consul
from .store_keys import KeyWrite, grant_store_access

MAX_RESTORE_ROUNDS = 5
REGISTERED_SECONDS = 45.0
"""Two heartbeats of the largest fleet: an engine that is not back by then needs a restart."""


@frozen
class Restore(HostStep):
    """The base of the steps that replace the store's data with a backup. ``label`` describes the backup."""

    label: str
    destructive = True

    def __str__(self) -> str:
        return f"replace all data in the store with the backup {self.label}"

    undo = no_undo("no single host can roll back the store of the whole fleet")


@frozen
class RestoreStore(Restore):
    """Replace all data in the cluster store with a Consul snapshot.

    - ``engines``: by host, the name under which its Docker engine must be registered afterwards.
    - ``credentials``: the present credentials, which are granted access again because the snapshot may be
      older than they are; None skips that.
    """

    snapshot: bytes = field(repr=False)
    engines: Mapping[str, str] = field(repr=False)
    credentials: Credentials | None = field(default=None, repr=False)

    def run(self, context: StepContext) -> None:
        """Restore the snapshot, and wait until Consul has a leader and the Docker engines have registered
        again.

        Raises `StoreError` if Consul refuses the snapshot, and `DeadlineExceeded` if it then elects no
        leader. An engine that does not register only causes a warning, and is left to the health check
        that follows the restore.
        """
        get_consul(context).restore(self.snapshot)
        hint = f"see `{context.logs}` on the host"
        context.wait(
            lambda: get_consul(context).leader(),
            LEADER_SECONDS,
            "the restored store has elected no leader",
            hint,
        )
        if self.credentials:
            grant_store_access(self.credentials, context)
        timeout_message = "the restored store does not know its own agents"
        context.wait(
            lambda: reregister_stale_agents(self.host, context), LEADER_SECONDS, timeout_message, hint
        )
        # The snapshot may have an engine's key without the engine: only a key with a session counts.
        _await_engines_or_warn(self.engines, context, lambda: get_consul(context).holders(NODES_PREFIX))


@frozen
class RestoreKeys(Restore):
    """Replace Docker's data in etcd with the ``keys`` of a backup. The engines' registration keys, and
    keys that already have the right value, are left alone.

    ``engines`` has, by host, the name under which its Docker engine should be registered afterwards.
    """

    keys: Mapping[str, bytes] = field(repr=False)
    engines: Mapping[str, str] = field(repr=False)

    def run(self, context: StepContext) -> None:
        """Write and delete keys by compare-and-swap until etcd matches the backup, then wait for the
        Docker engines to register.

        Engines write at the same time, so this may take several rounds. Raises `StoreError` after
        `MAX_RESTORE_ROUNDS`. An engine that does not register only causes a warning.
        """
        present = _read_restorable_keys(context)
        for _ in range(MAX_RESTORE_ROUNDS):
            if present == self.keys:
                break
            changed = [
                w for w in plan_key_writes(present, self.keys) if not context.store.swap(w.key, w.old, w.new)
            ]
            if changed:
                context.progress(self.host, f"{len(changed)} keys have changed in the meantime: try again")
            present = _read_restorable_keys(context)
        if present != self.keys:
            raise StoreError(
                f"the store still differs from the backup after {MAX_RESTORE_ROUNDS} tries: "
                "engines keep writing to it",
                host=self.host,
                hint="run the same command again while no containers start or stop",
            )
        _await_engines_or_warn(self.engines, context, lambda: context.store.tree(NODES_PREFIX))


def _read_restorable_keys(context: StepContext) -> dict[str, bytes]:
    """Read Docker's keys from the store, except for the registrations of engines."""
    return {k: v for k, v in context.store.tree(ROOT_PREFIX).items() if not k.startswith(NODES_PREFIX)}


def plan_key_writes(present: Mapping[str, bytes], wanted: Mapping[str, bytes]) -> list[KeyWrite]:
    """Return the writes and deletions that turn the cluster store's ``present`` keys into the ``wanted``
    keys.

    Bitmaps of assigned addresses are written first, so that nobody else gets those addresses, then the parts
    of a network, and the network itself last. Keys are deleted in the opposite order.
    """
    deleted = sorted(present.keys() - wanted.keys(), key=_rank_key_for_writing, reverse=True)
    written = sorted(
        (key for key, value in wanted.items() if present.get(key) != value), key=_rank_key_for_writing
    )
    return [
        *(KeyWrite(key, present[key], None) for key in deleted),
        *(KeyWrite(key, present.get(key), wanted[key]) for key in written),
    ]


def _rank_key_for_writing(key: str) -> tuple[int, str]:
    """Return the sort key that puts address masks first, then the parts of a network, and the network itself
    last."""
    order = (OVERLAYS_PREFIX, ENDPOINTS_PREFIX, ENDPOINT_COUNTS_PREFIX, NETWORKS_PREFIX)
    return next((n for n, prefix in enumerate(order, 1) if key.startswith(prefix)), 0), key


def reregister_stale_agents(host: str, context: StepContext) -> bool:
    """Register agents again that the store knows under an old id, as happens when a server was replaced. The
    progress is shown for ``host``. Returns False if the store does not answer."""
    store = get_consul(context)
    with contextlib.suppress(StoreError):
        for member in store_facts.find_agents_with_stale_id(
            store_facts.fetch_catalog_nodes(store), store_facts.fetch_members(store)
        ):
            context.progress(host, f"register the store's agent on {member.name} under its new id")
            store.register_anew(member.name, member.id, member.address)
        return True
    return False


def _await_engines_or_warn(
    engines: Mapping[str, str], context: StepContext, list_keys: Callable[[], Collection[str]]
) -> None:
    """Wait for the Docker engines to register in the restored cluster store, and warn about each that does
    not in time."""
    for host in await_registered(engines, list_keys, context, REGISTERED_SECONDS):
        context.progress(host, f"warning: the engine is not registered after {REGISTERED_SECONDS:g} s")
