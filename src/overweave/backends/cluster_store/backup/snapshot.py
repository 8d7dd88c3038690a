"""Reads the keys and the names of the nodes in a Consul snapshot. Pure.

``state.bin`` starts with a msgpack map. Then each record has a type byte and a msgpack value (consul,
agent/consul/fsm: the same since 1.0; measured with 1.8). Strings have the old raw type. Records of other
types are skipped.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterator, Mapping
from typing import Any, BinaryIO

import msgpack

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.remote.facts.store.snapshot import PIECE, STATE, UNREADABLE, unpacked

REGISTRATION, KEY = 0, 2
"""Types of records: a node of the catalog, perhaps with a service or a check, and a key."""
LONGEST = 1 << 20
"""The most bytes of a value; Consul accepts 512 KiB."""
MOST = 1 << 18
"""The most items of one record."""


@frozen
class Contents:
    """``keys`` are those under the given prefix."""

    keys: Mapping[str, bytes]
    nodes: tuple[str, ...]


def read_snapshot(saved: bytes, prefix: str) -> Contents:
    """Read a snapshot that has passed `snapshot.check`. Raises `UsageError` if its content is unreadable."""
    keys: dict[str, bytes] = {}
    nodes: dict[str, None] = {}
    try:
        for kind, record in _read_records(io.BytesIO(saved)):
            if kind == KEY and (key := record[b"Key"].decode(errors="replace")).startswith(prefix):
                keys[key] = bytes(record[b"Value"] or b"")
            elif kind == REGISTRATION:
                nodes[one_line(record[b"Node"].decode(errors="replace"), 100)] = None
    except (*UNREADABLE, msgpack.UnpackException) as e:
        raise UsageError(
            f"the content of the Consul snapshot is unreadable: {type(e).__name__}: {one_line(e, 200)}",
            hint="please report this, with the version of Consul that made the snapshot",
        ) from e
    return Contents(keys, tuple(nodes))


def _read_records(file: BinaryIO) -> Iterator[tuple[int, Any]]:
    with tarfile.open(mode="r:", fileobj=unpacked(file)) as tar:
        state = tar.extractfile(tar.getmember(STATE))
        assert state is not None
        unpacker = msgpack.Unpacker(
            raw=True,
            strict_map_key=False,
            max_buffer_size=4 * LONGEST,
            max_str_len=LONGEST,
            max_bin_len=LONGEST,
            max_ext_len=LONGEST,
            max_array_len=MOST,
            max_map_len=MOST,
            file_like=_InPieces(state),
        )
        unpacker.unpack()
        while kind := unpacker.read_bytes(1):
            yield kind[0], unpacker.unpack()


class _InPieces:
    """Reads small pieces: msgpack asks for a whole buffer, and the file below refuses more than a piece."""

    def __init__(self, file: Any) -> None:
        self._file = file

    def read(self, size: int) -> bytes:
        data: bytes = self._file.read(min(size, PIECE))
        return data
