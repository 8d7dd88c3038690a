"""Tests how the keys of an etcd are read from an answer and from a file, and anything else refused."""

from __future__ import annotations

import json

import pytest

from overweave.backends.cluster_store.facts.etcd_keys import (
    KeyDump,
    StoredKey,
    decode_key_dump,
    encode_key_dump,
    parse_key_dump,
)
from overweave.core.errors import UsageError

NODE = {
    "key": "/docker",
    "dir": True,
    "nodes": [
        {
            "key": "/docker/nodes",
            "dir": True,
            "nodes": [
                {
                    "key": "/docker/nodes/10.0.0.1:2376",
                    "value": "10.0.0.1:2376",
                    "expiration": "2026-11-22T19:11:00Z",
                    "ttl": 18,
                    "modifiedIndex": 91,
                    "createdIndex": 91,
                },
            ],
        },
        {"key": "/docker/empty", "dir": True},
        {"key": "/docker/a", "value": "", "modifiedIndex": 7, "createdIndex": 4},
    ],
}
KEYS = KeyDump(
    93,
    {
        "docker/a": StoredKey("", 4, 7, None),
        "docker/nodes/10.0.0.1:2376": StoredKey("10.0.0.1:2376", 91, 91, 18),
    },
)


def test_etcd_response_parses_to_sorted_keys_that_round_trip():
    assert parse_key_dump(93, NODE) == KEYS
    assert list(parse_key_dump(93, NODE).kept) == sorted(KEYS.kept)
    assert KEYS.tree == {"docker/a": b"", "docker/nodes/10.0.0.1:2376": b"10.0.0.1:2376"}
    assert decode_key_dump(encode_key_dump(KEYS)) == KEYS
    assert parse_key_dump(3, None) == KeyDump(3, {})
    assert decode_key_dump(encode_key_dump(KeyDump(3, {}))) == KeyDump(3, {})


@pytest.mark.parametrize(
    ("index", "node"),
    [
        (-1, NODE),
        ("7", NODE),
        (True, NODE),
        (7, []),
        (7, {"value": "1"}),
        (7, {"key": "/", "value": "1", "modifiedIndex": 1, "createdIndex": 1}),
        (7, {"key": "/a", "value": 1, "modifiedIndex": 1, "createdIndex": 1}),
        (7, {"key": "/a", "value": "1", "modifiedIndex": 1}),
        (7, {"key": "/a", "value": "1", "modifiedIndex": 1, "createdIndex": 1, "ttl": "1"}),
        (7, {"key": "/a", "dir": True, "nodes": 7}),
    ],
    ids=range(10),
)
def test_malformed_etcd_response_raises(index, node):
    with pytest.raises((ValueError, LookupError, TypeError, AttributeError)):
        parse_key_dump(index, node or [7])


@pytest.mark.parametrize(
    "told",
    [
        7,
        {},
        {"index": 1, "keys": []},
        {"index": 1.5, "keys": {}},
        {"index": 1, "keys": {"/a": {"value": "", "created": 1, "modified": 1}}},
        {"index": 1, "keys": {"a": {"value": None, "created": 1, "modified": 1}}},
        {"index": 1, "keys": {"a": {"value": "", "created": 1, "modified": 1 << 63}}},
    ],
    ids=range(7),
)
def test_malformed_etcd_backup_is_refused(told):
    with pytest.raises(UsageError, match="the keys in the backup make no sense: "):
        decode_key_dump(json.dumps(told).encode())
    with pytest.raises(UsageError, match="the keys in the backup make no sense: "):
        decode_key_dump(b"[" * 100_000)
