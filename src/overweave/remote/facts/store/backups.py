"""The backups of the store on a host. They are plain Consul snapshots, described by their names."""

from __future__ import annotations

import re
from contextlib import closing
from datetime import UTC, datetime

from overweave.core.command import query, query_script
from overweave.core.errors import ConnectionProblem, UsageError
from overweave.core.frozen import frozen
from overweave.core.protocols import Reader
from overweave.remote.facts.parsing import number

from . import snapshot

NAME = r"[0-9]{8}T[0-9]{6}Z-index[0-9]{1,18}-consul[0-9.]{1,20}\.snap"
"""The names that templates/save-store.sh gives to backups, as a pattern for both grep -E and Python."""
PARTS = re.compile(r"([0-9]{8}T[0-9]{6})Z-index([0-9]{1,18})-consul([0-9.]{1,20})\.snap")
MOST = 1000
LIST = """\
cd "$1" 2>/dev/null || exit 0
ls | grep -E "^$2\\$" | sort -r | head -n "$3" | xargs -r stat -c '%s %n'
"""
SILENCE_SECONDS = 30.0
"""How many seconds a host may be silent while it sends a backup."""


@frozen
class StoredBackup:
    """A backup. ``index`` is that of raft, and ``consul`` the version that wrote it. ``size`` is in bytes,
    None if nobody asked for it."""

    name: str
    made: datetime
    index: int
    consul: str
    size: int | None = None


def parse_name(name: str, size: int | None = None) -> StoredBackup | None:
    """None if this is not the name of a backup."""
    parts = PARTS.fullmatch(name)
    if parts is None:
        return None
    try:
        moment = datetime.strptime(parts[1], "%Y%m%dT%H%M%S").replace(tzinfo=UTC)
    except ValueError:
        return None
    return StoredBackup(name, moment, int(parts[2]), parts[3], size)


def list_backups(reader: Reader, folder: str) -> tuple[StoredBackup, ...]:
    """The backups in a folder of the host, the newest first. Empty without such a folder.

    Raises `ConnectionProblem` if the host can't be reached.
    """
    (answer,) = reader.ask(query_script(LIST, folder, NAME, str(MOST)))
    lines = (line.partition(" ") for line in answer.stdout.splitlines())
    return tuple(backup for size, _, name in lines if (backup := parse_name(name, number(size))))


def fetch(reader: Reader, folder: str, name: str) -> bytes:
    """The bytes of a backup, which are not checked. Raises `UsageError` if it does not exist or is too long,
    and `ConnectionProblem`."""
    data = bytearray()
    with closing(reader.start(query("cat", f"{folder}/{name}"))) as stream:
        stream.settimeout(SILENCE_SECONDS)
        try:
            while chunk := stream.recv(1 << 16):
                data += chunk
                if len(data) > snapshot.LONGEST:
                    raise UsageError(
                        f"{name} on {reader.host.name}: it is longer than any backup",
                        hint="`fab store-backups` lists all backups",
                    )
        except (OSError, EOFError) as e:
            raise ConnectionProblem(
                f"reading {folder}/{name} broke off: {e}",
                host=reader.host.name,
                hint="run the same command again",
            ) from e
    if not data:
        raise UsageError(
            f"there is no backup {name} in {folder} on {reader.host.name}",
            hint="`fab store-backups` lists those that are there",
        )
    return bytes(data)
