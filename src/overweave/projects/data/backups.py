"""Checks a backup on this machine before a fail-over gives up the data that it is to replace."""

from __future__ import annotations

import bz2
import gzip
import lzma
import re
import zlib
from collections.abc import Iterator
from pathlib import Path

from overweave.core.errors import UsageError

EXAMPLE = "psql -U postgres -v ON_ERROR_STOP=1"
HEAD_BYTES = 4096
SQL_PREAMBLE = re.compile(
    rb"^(--|SET \w+ = |SELECT pg_catalog\.set_config\(|\\(un)?restrict |/\*M?!\d+(\\-| SET )).*", re.MULTILINE
)
"""The lines that pg_dump and mysqldump write for a database without any table. A server takes them without
an error, and changes its files all the same when it stops."""


def require_backup(file: str, command: str) -> None:
    """Raise `UsageError` unless there is a backup with some content, and a command that restores it."""
    if not Path(file).is_file():
        raise UsageError(f"the backup {file} is no file", hint="name a file on this machine")
    if not command:
        raise UsageError("no command restores the backup", hint=f"as in --restore '{EXAMPLE}'")
    try:
        head = _read_head(file)
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as e:
        raise UsageError(f"the backup {file} can't be read: {e}", hint="take another one") from e
    if len(head) < HEAD_BYTES and not SQL_PREAMBLE.sub(b"", head).strip():
        raise UsageError(
            f"the backup {file} is empty",
            hint="the dump has failed, or is that of the wrong database: take another one",
        )


def _read_head(file: str) -> bytes:
    """Return the first bytes, unpacked: a failed dump through a compressor is a small file, too."""
    with open(file, "rb") as stream:
        head = stream.read(HEAD_BYTES)
        stream.seek(0)
        if head.startswith(b"\x1f\x8b"):
            return gzip.GzipFile(fileobj=stream).read(HEAD_BYTES)
        if head.startswith(b"BZh"):
            return bz2.BZ2File(stream).read(HEAD_BYTES)
        return lzma.LZMAFile(stream).read(HEAD_BYTES) if head.startswith(b"\xfd7zXZ") else head


def warn_of_command(command: str) -> Iterator[str]:
    """Yield a note if a restore command is known to hide its failures."""
    if re.search(r"\bpsql\b", command) and "ON_ERROR_STOP" not in command:
        yield "psql exits with 0 after errors, unless it has `-v ON_ERROR_STOP=1`"
