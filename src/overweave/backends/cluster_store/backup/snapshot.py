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

from overweave.backends.cluster_store.facts.snapshot import (
    CHUNK_BYTES,
    SNAPSHOT_READ_ERRORS,
    STATE,
    open_decompressed,
)
from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line

REGISTRATION, KEY = 0, 2
"""Types of records: a node of the catalog, perhaps with a service or a check, and a key."""
MAX_VALUE_BYTES = 1 << 20
"""The size limit of a value; Consul accepts 512 KiB."""
MAX_RECORD_ITEMS = 1 << 18


@frozen
class SnapshotContents:
    """The keys under one prefix, and the node names, that a Consul snapshot holds."""

    keys: Mapping[str, bytes]
    nodes: tuple[str, ...]


def read_snapshot(snapshot_data: bytes, prefix: str) -> SnapshotContents:
    """Read a snapshot that has passed `snapshot.verify_snapshot`. Raises `UsageError` if its content is
    unreadable."""
    keys: dict[str, bytes] = {}
    nodes: dict[str, None] = {}
    try:
        for kind, record in _read_records(io.BytesIO(snapshot_data)):
            if kind == KEY and (key := record[b"Key"].decode(errors="replace")).startswith(prefix):
                keys[key] = bytes(record[b"Value"] or b"")
            elif kind == REGISTRATION:
                nodes[to_safe_line(record[b"Node"].decode(errors="replace"), 100)] = None
    except (*SNAPSHOT_READ_ERRORS, msgpack.UnpackException) as e:
        raise UsageError(
            f"the content of the Consul snapshot is unreadable: {type(e).__name__}: {to_safe_line(e, 200)}",
            hint="please report this, with the version of Consul that made the snapshot",
        ) from e
    return SnapshotContents(keys, tuple(nodes))


def _read_records(file: BinaryIO) -> Iterator[tuple[int, Any]]:
    """Yield the type and the decoded msgpack value of each entry in a Consul snapshot's state file."""
    with tarfile.open(mode="r:", fileobj=open_decompressed(file)) as tar:
        state = tar.extractfile(tar.getmember(STATE))
        assert state is not None
        unpacker = msgpack.Unpacker(
            raw=True,
            strict_map_key=False,
            max_buffer_size=4 * MAX_VALUE_BYTES,
            max_str_len=MAX_VALUE_BYTES,
            max_bin_len=MAX_VALUE_BYTES,
            max_ext_len=MAX_VALUE_BYTES,
            max_array_len=MAX_RECORD_ITEMS,
            max_map_len=MAX_RECORD_ITEMS,
            file_like=_ChunkedReader(state),
        )
        unpacker.unpack()
        while kind := unpacker.read_bytes(1):
            yield kind[0], unpacker.unpack()


class _ChunkedReader:
    """A file wrapper that limits the size of each read. msgpack asks for a whole buffer, and the underlying
    file refuses more than one chunk."""

    def __init__(self, file: Any) -> None:
        self._file = file

    def read(self, size: int) -> bytes:
        data: bytes = self._file.read(min(size, CHUNK_BYTES))
        return data
