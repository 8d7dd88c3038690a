"""`fab store-backup`: back up the store."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from overweave import __version__
from overweave.backends.cluster_store.connection import consul_client, etcd_client, serving, store_client
from overweave.core.errors import OverweaveError, Refused
from overweave.core.waiting import wait_until
from overweave.overlay import changes
from overweave.overlay.session import Session
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.store import consul as store_facts
from overweave.remote.facts.store import etcd as etcd_facts
from overweave.remote.facts.store import records as store_records
from overweave.remote.steps import Plan

from .format import Backup, about, of_keys

SAVE_SECONDS = 20.0


def save(session: Session) -> Backup:
    """A backup of the current store. Changes nothing.

    Raises `Refused` if no store runs, and `DeadlineExceeded` if its networks keep changing.
    """
    at = serving(session)
    if not store_client(session).leader():
        raise Refused(
            "no store with a leader answers, so there is nothing to back up",
            host=at,
            hint="`fab store-status` shows what is wrong with it",
        )
    if session.fleet.store.in_etcd:
        etcd = etcd_client(session)
        return of_keys(
            etcd_facts.keys(etcd, store_records.ROOT),
            made=datetime.now(UTC),
            made_by=__version__,
            etcd=etcd_facts.gather_server(etcd).version,
            hosts=session.fleet.names,
        )
    store = consul_client(session)

    def saved() -> Backup | None:
        # The description must list exactly the networks that are in the snapshot.
        before = store_records.parse_records(store.tree(store_records.ROOT))
        snapshot = store.save()
        after = store_records.parse_records(store.tree(store_records.ROOT))
        if before.networks != after.networks:
            return None
        description = about(
            after,
            snapshot,
            made=datetime.now(UTC),
            made_by=__version__,
            consul=store_facts.agent(store).version,
            hosts=session.fleet.names,
        )
        return Backup(description, snapshot)

    return wait_until(
        saved,
        what="a backup without a change of the networks meanwhile",
        seconds=SAVE_SECONDS,
        clock=session.clock,
        host=at,
        hint="try again when nobody creates or removes networks",
    )


def apply_after_backup(
    session: Session, plan: Plan, keep: Callable[[Backup], Path] | None
) -> tuple[Done, Path | None]:
    """``keep`` saves a backup of the store before anything changes, and returns its path."""
    kept = None
    if keep is not None:
        session.progress("", "backing up the store")
        kept = keep(save(session))
        session.progress("", f"the backup is in {kept}")
    try:
        return changes.apply_plan(session, plan), kept
    except OverweaveError as e:
        if kept is not None:
            e.also.append(f"to get back the store as it was: `fab store-restore {kept}`")
        raise
