"""`overweave store-backup`: back up the store."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from overweave import __version__
from overweave.backends.cluster_store.connection import (
    get_store_host,
    make_consul_client,
    make_etcd_client,
    make_store_client,
)
from overweave.backends.cluster_store.facts import consul as store_facts
from overweave.backends.cluster_store.facts import etcd as etcd_facts
from overweave.backends.cluster_store.facts.records import parse_records
from overweave.core.errors import OverweaveError, Refused
from overweave.core.waiting import wait_until
from overweave.deploy import changes
from overweave.fleet.session import Session
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.store import records as store_records
from overweave.remote.steps import Plan

from .format import Backup, build_etcd_backup, build_snapshot_metadata

SAVE_SECONDS = 20.0


def take_store_backup(session: Session) -> Backup:
    """Return a backup of the current store. Changes nothing.

    Raises `Refused` if no store runs, and `DeadlineExceeded` if its networks keep changing.
    """
    store_host = get_store_host(session)
    if not make_store_client(session).leader():
        raise Refused(
            "no store with a leader answers, so there is nothing to back up",
            host=store_host,
            hint="`overweave store-status` shows what is wrong with it",
        )
    if session.fleet.store.is_etcd:
        etcd = make_etcd_client(session)
        return build_etcd_backup(
            etcd_facts.dump_keys(etcd, store_records.ROOT_PREFIX),
            made=datetime.now(UTC),
            made_by=__version__,
            etcd=etcd_facts.gather_server_state(etcd).version,
            hosts=session.fleet.names,
        )
    store = make_consul_client(session)

    def try_consistent_backup() -> Backup | None:
        """Take a Consul snapshot with its metadata, or return None if the networks changed meanwhile."""
        # The description must list exactly the networks that are in the snapshot.
        before = parse_records(store.tree(store_records.ROOT_PREFIX))
        snapshot = store.save()
        after = parse_records(store.tree(store_records.ROOT_PREFIX))
        if before.networks != after.networks:
            return None
        description = build_snapshot_metadata(
            after,
            snapshot,
            made=datetime.now(UTC),
            made_by=__version__,
            consul=store_facts.fetch_agent_info(store).version,
            hosts=session.fleet.names,
        )
        return Backup(description, snapshot)

    return wait_until(
        try_consistent_backup,
        what="a backup without a change of the networks meanwhile",
        seconds=SAVE_SECONDS,
        clock=session.clock,
        host=store_host,
        hint="try again when nobody creates or removes networks",
    )


def apply_after_backup(
    session: Session, plan: Plan, save_backup: Callable[[Backup], Path] | None
) -> tuple[Done, Path | None]:
    """Back up the store, apply the plan, and return the plan's result with the backup's path.

    ``save_backup`` saves the backup and returns its path. If it is None, no backup is made.
    """
    backup_path = None
    if save_backup is not None:
        session.progress("", "backing up the store")
        backup_path = save_backup(take_store_backup(session))
        session.progress("", f"the backup is in {backup_path}")
    try:
        return changes.apply_plan(session, plan), backup_path
    except OverweaveError as e:
        if backup_path is not None:
            e.also.append(f"to get back the store as it was: `overweave store-restore {backup_path}`")
        raise
