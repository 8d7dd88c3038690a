"""Checks whether a Consul snapshot is complete. It is a gzipped tar of ``meta.json``, ``state.bin`` and
``SHA256SUMS``. Pure.

The file is not trusted, so it is read in pieces, and never further than a snapshot can be long.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import re
import tarfile
import zlib
from collections.abc import Mapping
from typing import Any, BinaryIO

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.remote.facts.parsing import NONSENSE, reason_of, whole

META, STATE, SUMS = "meta.json", "state.bin", "SHA256SUMS"
LONGEST = 32 << 20
"""The most bytes of a packed snapshot. One with 25 hosts and 100 containers takes 50 kB."""
UNPACKED = 512 << 20
"""The most bytes to which it may unpack."""
SMALL = 1 << 20
"""The most bytes of a file that is read as a whole."""
PIECE = 1 << 18
UNREADABLE = (tarfile.TarError, zlib.error, OSError, EOFError, OverflowError, *NONSENSE)
"""The errors that a file may cause that is no snapshot."""


@frozen
class Snapshot:
    """``index`` and ``term`` are those of raft when the snapshot was ``made``. That time is in milliseconds
    since 1970, None if the snapshot does not have it."""

    index: int
    term: int
    made: int | None = None


def check(file: BinaryIO) -> Snapshot:
    """Read the whole file. Raises `UsageError` if it is no snapshot, or an incomplete one."""
    try:
        digests, sums, meta = _contents(file)
    except UNREADABLE as e:
        raise UsageError(f"it is no Consul snapshot: {reason_of(e)}") from e
    for name in (META, STATE):
        if digests.get(name) != sums.get(name) or name not in digests:
            raise UsageError(f"the Consul snapshot is damaged: the checksum of {name} does not fit")
    return meta


def _contents(file: BinaryIO) -> tuple[dict[str, str], Mapping[str, str], Snapshot]:
    digests: dict[str, str] = {}
    texts: dict[str, bytes] = {}
    with tarfile.open(mode="r:", fileobj=unpacked(file)) as tar:
        for member in tar:
            if member.name not in (META, STATE, SUMS) or member.name in digests:
                raise ValueError(f"unexpected file {member.name!r:.80}")
            if not member.isreg() or member.issparse():
                raise ValueError(f"{member.name} is no plain file")
            content = tar.extractfile(member)
            assert content is not None
            digest = hashlib.sha256()
            kept = b""
            while piece := content.read(PIECE):
                digest.update(piece)
                if member.name != STATE:
                    kept += piece
                    if len(kept) > SMALL:
                        raise ValueError(f"{member.name} is too long")
            digests[member.name] = digest.hexdigest()
            texts[member.name] = kept
    if missing := {META, STATE, SUMS} - digests.keys():
        raise ValueError(f"there is no {', '.join(sorted(missing))}")
    meta = json.loads(texts[META])
    # An id such as 2-1016-1763792100123 has the term, the index and the time.
    match = re.fullmatch(r"\d+-\d+-(\d{1,15})", str(meta.get("ID", ""))[:80], re.ASCII)
    snapshot = Snapshot(whole(meta["Index"]), whole(meta["Term"]), int(match[1]) if match else None)
    return digests, _sums(texts[SUMS]), snapshot


def _sums(text: bytes) -> dict[str, str]:
    lines = re.findall(r"^([0-9a-f]{64})  (\S+)$", text.decode("ascii"), re.MULTILINE)
    return {name: digest for digest, name in lines}


def unpacked(file: BinaryIO) -> Any:
    """The tar in the file. It has the methods that tarfile needs to read an unpacked file."""
    return _Bounded(gzip.GzipFile(fileobj=file))


class _Bounded:
    """Limits what tarfile reads. A header may claim any size, and packed zeros may unpack without end."""

    def __init__(self, file: gzip.GzipFile) -> None:
        self._file = file

    def read(self, size: int = -1) -> bytes:
        if not 0 <= size <= SMALL:
            raise ValueError(f"{size} bytes at once")
        data = self._file.read(size)
        self._within(self.tell())
        return data

    def seek(self, offset: int) -> int:
        # Seeking forward unpacks everything up to there.
        self._within(offset)
        return self._file.seek(offset)

    def tell(self) -> int:
        return self._file.tell()

    def _within(self, offset: int) -> None:
        if offset > UNPACKED:
            raise ValueError("it unpacks to too much")
