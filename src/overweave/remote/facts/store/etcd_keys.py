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
from overweave.remote.facts.parsing import reading_answer, whole

LONGEST = 64 << 20
"""The most bytes of the file. The key of an endpoint takes 1 kB."""


@frozen
class StoredKey:
    """A key. ``created`` and ``modified`` are indices of the store. The key expires in ``ttl`` seconds, or
    never if that is None."""

    value: str
    created: int
    modified: int
    ttl: int | None


@frozen
class Keys:
    """``kept`` has them by key, sorted, and without slashes around the keys."""

    index: int
    kept: Mapping[str, StoredKey]

    @property
    def tree(self) -> dict[str, bytes]:
        """In the form of `KeyValue`."""
        return {key: stored.value.encode() for key, stored in self.kept.items()}


def of_answer(index: int, node: Any) -> Keys:
    """Read the ``node`` of an answer, None if it has none. Raises `ValueError`, or an error like it, if that
    makes no sense."""
    return Keys(whole(index), dict(sorted(_leaves(node)) if node else ()))


def pack(keys: Keys) -> bytes:
    """The bytes of the file."""
    document = {"index": keys.index, "keys": {key: asdict(stored) for key, stored in keys.kept.items()}}
    return (json.dumps(document, indent=1) + "\n").encode()


def unpack(data: bytes) -> Keys:
    """Read the bytes from `pack`. Raises `UsageError` for any others."""
    with reading_answer("the keys in the backup make no sense", error=UsageError):
        document = json.loads(data)
        kept = {_key(key): _kept(saved, "created", "modified") for key, saved in document["keys"].items()}
        return Keys(whole(document["index"]), kept)


def _leaves(node: Any) -> Iterator[tuple[str, StoredKey]]:
    if not node.get("dir"):
        yield _key(node["key"].strip("/")), _kept(node, "createdIndex", "modifiedIndex")
    for child in node.get("nodes") or ():
        yield from _leaves(child)


def _kept(saved: Any, created: str, modified: str) -> StoredKey:
    value, left = saved.get("value", ""), saved.get("ttl")
    if not isinstance(value, str):
        raise ValueError(f"{value!r:.80} is no value")
    return StoredKey(
        value, whole(saved[created]), whole(saved[modified]), None if left is None else whole(left)
    )


def _key(key: object) -> str:
    if not isinstance(key, str) or not key or key != key.strip("/"):
        raise ValueError(f"{key!r:.80} is no key")
    return key
