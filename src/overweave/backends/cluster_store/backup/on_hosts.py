"""List and fetch the backups of the store that its hosts keep. Changes nothing."""

from __future__ import annotations

import re
from collections.abc import Mapping

from overweave.core.errors import UsageError
from overweave.core.parallel import each
from overweave.overlay.session import Session
from overweave.remote.facts.store import backups
from overweave.remote.facts.store.backups import NAME, StoredBackup, parse_name

from .format import Backup, of_snapshot

NEWEST = "newest"
HINT = "`fab store-backups` lists all backups"
PLACE = re.compile(rf"(?P<host>[^/]+):(?P<name>{NEWEST}|{NAME})")


def list_backups(session: Session) -> Mapping[str, tuple[StoredBackup, ...]]:
    """The backups on every host, newest first."""
    folder = session.fleet.store.backup.folder
    return each(
        session.fleet.names,
        lambda name: backups.list_backups(session.hosts[name], folder),
        cancel=session.cancel,
    ).all()


def place(text: str) -> tuple[str, str] | None:
    """Host and name from ``HOST:NAME``, as `fab store-backups` lists backups; None for anything else."""
    match = PLACE.fullmatch(text)
    return (match["host"], match["name"]) if match else None


def get(session: Session, host: str, name: str) -> Backup:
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
    saved = backups.fetch(session.hosts[host], folder, name)
    backup = parse_name(name)
    try:
        return of_snapshot(saved, backup.consul if backup else "")
    except UsageError as e:
        raise UsageError(f"{host}:{name}: {e.message}", hint=e.hint or HINT) from e
