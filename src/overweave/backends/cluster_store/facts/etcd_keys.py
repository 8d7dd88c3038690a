"""Reads the keys of an etcd from an answer of its API version 2, and from a file. Pure.

Version 2 has no snapshots, but one answer with all keys under a prefix is as good. etcd writes it under the
lock of its whole tree (server/etcdserver/api/v2store, 3.4), so all keys are from one moment, which ``index``
names.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from typing import Any

from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.remote.facts.base.parsing import require_uint, translate_parse_errors

MAX_DUMP_BYTES = 64 << 20
"""The maximum size of the file of keys. The key of an endpoint takes 1 kB."""


@frozen
class StoredKey:
    """The value and metadata of one etcd key.

    - ``created``, ``modified``: the etcd indices at which the key was created and last changed.
    - ``ttl``: the seconds until the key expires; None if it never does.
    """

    value: str
    created: int
    modified: int
    ttl: int | None


@frozen
class KeyDump:
    """A snapshot of the keys in etcd.

    - ``index``: the etcd index at which the snapshot was taken.
    - ``kept``: the entries by key, sorted. The keys have no leading or trailing slash.
    """

    index: int
    kept: Mapping[str, StoredKey]

    @property
    def tree(self) -> dict[str, bytes]:
        """A flat mapping of each key to its value as bytes, as the `KeyValue` store clients return it."""
        return {key: stored.value.encode() for key, stored in self.kept.items()}


def parse_key_dump(index: int, node: Any) -> KeyDump:
    """Flatten the ``node`` tree of an etcd API response into a snapshot taken at the etcd index ``index``.

    A ``node`` of None gives an empty snapshot. Raises `ValueError`, or a similar error, if the tree is
    malformed.
    """
    return KeyDump(require_uint(index), dict(sorted(_walk_leaf_keys(node)) if node else ()))


def encode_key_dump(keys: KeyDump) -> bytes:
    """Serialize the keys as the JSON file of a backup."""
    document = {"index": keys.index, "keys": {key: asdict(stored) for key, stored in keys.kept.items()}}
    return (json.dumps(document, indent=1) + "\n").encode()


def decode_key_dump(data: bytes) -> KeyDump:
    """Parse the etcd keys in a backup's JSON file, as `encode_key_dump` writes it. Raises `UsageError` if it
    is malformed."""
    with translate_parse_errors("the keys in the backup make no sense", error=UsageError):
        document = json.loads(data)
        entries = {
            _validate_key(key): _parse_stored_key(saved, "created", "modified")
            for key, saved in document["keys"].items()
        }
        return KeyDump(require_uint(document["index"]), entries)


def _walk_leaf_keys(node: Any) -> Iterator[tuple[str, StoredKey]]:
    """Recursively yield the path and entry of each key in an etcd node tree, leaving out directories."""
    if not node.get("dir"):
        yield _validate_key(node["key"].strip("/")), _parse_stored_key(node, "createdIndex", "modifiedIndex")
    for child in node.get("nodes") or ():
        yield from _walk_leaf_keys(child)


def _parse_stored_key(raw: Any, created_field: str, modified_field: str) -> StoredKey:
    """Parse a key's value, TTL and two indices. The indices' field names are passed in, because etcd's API
    and backups differ in them."""
    value, ttl = raw.get("value", ""), raw.get("ttl")
    if not isinstance(value, str):
        raise ValueError(f"{value!r:.80} is no value")
    return StoredKey(
        value,
        require_uint(raw[created_field]),
        require_uint(raw[modified_field]),
        None if ttl is None else require_uint(ttl),
    )


def _validate_key(key: object) -> str:
    """Return ``key`` if it is a non-empty string without a slash at either end, or raise `ValueError`."""
    if not isinstance(key, str) or not key or key != key.strip("/"):
        raise ValueError(f"{key!r:.80} is no key")
    return key
