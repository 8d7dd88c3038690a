"""List and fetch the backups of the store that its hosts keep. Changes nothing."""

from __future__ import annotations

import re
from collections.abc import Mapping

from overweave.backends.cluster_store.facts import backups
from overweave.backends.cluster_store.facts.backups import (
    BACKUP_NAME_PATTERN,
    StoredBackup,
    parse_backup_name,
)
from overweave.core.errors import UsageError
from overweave.core.parallel import run_parallel
from overweave.fleet.session import Session

from .format import Backup, build_backup_from_snapshot

NEWEST = "newest"
HINT = "`overweave store-backups` lists all backups"
BACKUP_LOCATION = re.compile(rf"(?P<host>[^/]+):(?P<name>{NEWEST}|{BACKUP_NAME_PATTERN})")


def list_backups(session: Session) -> Mapping[str, tuple[StoredBackup, ...]]:
    """Return the backups on every host, newest first."""
    folder = session.fleet.store.backup.folder
    return run_parallel(
        session.fleet.names,
        lambda name: backups.list_backups(session.hosts[name], folder),
        cancel=session.cancel,
    ).all()


def parse_backup_location(text: str) -> tuple[str, str] | None:
    """Split ``HOST:NAME``, as `overweave store-backups` lists backups, into host and name. Return None for
    any other text."""
    match = BACKUP_LOCATION.fullmatch(text)
    return (match["host"], match["name"]) if match else None


def fetch_host_backup(session: Session, host: str, name: str) -> Backup:
    """Fetch a backup from a host. Raises `UsageError` if there is none of that name, or if it is damaged."""
    folder = session.fleet.store.backup.folder
    if host not in session.hosts:
        raise UsageError(f"{host}:{name}: {host} is not one of the hosts given", hint=HINT)
    if name == NEWEST:
        on_host = backups.list_backups(session.hosts[host], folder)
        if not on_host:
            raise UsageError(f"there is no backup in {folder} on {host}", hint=HINT)
        name = on_host[0].name
    session.progress(host, f"reading {folder}/{name}")
    snapshot_data = backups.download_backup(session.hosts[host], folder, name)
    backup = parse_backup_name(name)
    try:
        return build_backup_from_snapshot(snapshot_data, backup.consul if backup else "")
    except UsageError as e:
        raise UsageError(f"{host}:{name}: {e.message}", hint=e.hint or HINT) from e
