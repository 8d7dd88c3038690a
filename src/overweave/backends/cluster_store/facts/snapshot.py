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
from overweave.remote.facts.base.parsing import PARSE_ERRORS, describe_parse_error, require_uint

META, STATE, SUMS = "meta.json", "state.bin", "SHA256SUMS"
MAX_SNAPSHOT_BYTES = 32 << 20
"""The maximum size of a compressed snapshot. One with 25 hosts and 100 containers takes 50 kB."""
MAX_UNPACKED_BYTES = 512 << 20
MAX_READ_BYTES = 1 << 20
"""The maximum size of a single read, and of a file that is read as a whole."""
CHUNK_BYTES = 1 << 18
SNAPSHOT_READ_ERRORS = (tarfile.TarError, zlib.error, OSError, EOFError, OverflowError, *PARSE_ERRORS)
"""The errors that reading a file may raise if it is not a snapshot."""


@frozen
class SnapshotMetadata:
    """The raft index and term of a snapshot. ``made`` is its creation time in milliseconds since 1970, or
    None if the snapshot does not have it."""

    index: int
    term: int
    made: int | None = None


def verify_snapshot(file: BinaryIO) -> SnapshotMetadata:
    """Read a whole snapshot, verify its checksums and return its metadata. Raises `UsageError` if the file is
    not a snapshot, or is incomplete."""
    try:
        digests, sums, meta = _read_archive(file)
    except SNAPSHOT_READ_ERRORS as e:
        raise UsageError(f"it is no Consul snapshot: {describe_parse_error(e)}") from e
    for name in (META, STATE):
        if digests.get(name) != sums.get(name) or name not in digests:
            raise UsageError(f"the Consul snapshot is damaged: the checksum of {name} does not fit")
    return meta


def _read_archive(file: BinaryIO) -> tuple[dict[str, str], Mapping[str, str], SnapshotMetadata]:
    """Return the computed digests of a snapshot's files, the recorded digests, and the metadata."""
    digests: dict[str, str] = {}
    texts: dict[str, bytes] = {}
    with tarfile.open(mode="r:", fileobj=open_decompressed(file)) as tar:
        for member in tar:
            if member.name not in (META, STATE, SUMS) or member.name in digests:
                raise ValueError(f"unexpected file {member.name!r:.80}")
            if not member.isreg() or member.issparse():
                raise ValueError(f"{member.name} is no plain file")
            content = tar.extractfile(member)
            assert content is not None
            digest = hashlib.sha256()
            buffered = b""
            while chunk := content.read(CHUNK_BYTES):
                digest.update(chunk)
                if member.name != STATE:
                    buffered += chunk
                    if len(buffered) > MAX_READ_BYTES:
                        raise ValueError(f"{member.name} is too long")
            digests[member.name] = digest.hexdigest()
            texts[member.name] = buffered
    if missing := {META, STATE, SUMS} - digests.keys():
        raise ValueError(f"there is no {', '.join(sorted(missing))}")
    meta = json.loads(texts[META])
    # An id such as 2-1016-1763792100123 has the term, the index and the time.
    match = re.fullmatch(r"\d+-\d+-(\d{1,15})", str(meta.get("ID", ""))[:80], re.ASCII)
    snapshot = SnapshotMetadata(
        require_uint(meta["Index"]), require_uint(meta["Term"]), int(match[1]) if match else None
    )
    return digests, _parse_checksum_file(texts[SUMS]), snapshot


def _parse_checksum_file(text: bytes) -> dict[str, str]:
    lines = re.findall(r"^([0-9a-f]{64})  (\S+)$", text.decode("ascii"), re.MULTILINE)
    return {name: digest for digest, name in lines}


def open_decompressed(file: BinaryIO) -> Any:
    """Return a size-limited reader of the tar inside a gzip file, with the methods that tarfile needs."""
    return _BoundedReader(gzip.GzipFile(fileobj=file))


class _BoundedReader:
    """A gzip file wrapper that limits the size of each read and of the unpacked data, because a tar header
    may claim any size, and packed zeros may unpack without end."""

    def __init__(self, file: gzip.GzipFile) -> None:
        self._file = file

    def read(self, size: int = -1) -> bytes:
        if not 0 <= size <= MAX_READ_BYTES:
            raise ValueError(f"{size} bytes at once")
        data = self._file.read(size)
        self._check_size_limit(self.tell())
        return data

    def seek(self, offset: int) -> int:
        # Seeking forward unpacks everything up to there.
        self._check_size_limit(offset)
        return self._file.seek(offset)

    def tell(self) -> int:
        return self._file.tell()

    def _check_size_limit(self, offset: int) -> None:
        """Raise `ValueError` if an offset in the unpacked data is beyond `MAX_UNPACKED_BYTES`."""
        if offset > MAX_UNPACKED_BYTES:
            raise ValueError("it unpacks to too much")
