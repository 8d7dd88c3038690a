"""The `EtcdStore` contract beyond `KeyValue`, for the unit tests' HTTP server and a real etcd in the lab."""

from __future__ import annotations

import re

from overweave.backends.cluster_store.facts import etcd, etcd_keys


def assert_etcd_contract(store):
    """Assert the whole contract, and leave no keys in the store."""
    members = {its.id: its for its in etcd.fetch_members(store)}
    server = etcd.gather_server_state(store)
    assert members[server.leader].address == store.leader()
    assert (server.id in members, server.healthy, server.state in ("Leader", "Follower")) == (
        True,
        True,
        True,
    )
    assert server.state == ("Leader" if server.id == server.leader else "Follower")
    assert all(its.name and its.client for its in members.values())
    assert re.fullmatch(r"3\.\d+\.\d+", server.version)
    assert 0 < server.term <= server.commit_index

    empty = etcd.dump_keys(store, "contract/")
    assert (empty.kept, empty.index > 0) == ({}, True)
    for key, value in (("contract/b", b"1"), ("contract/a/x", "ü\n".encode()), ("contract/b", b"2")):
        store.put(key, value)
    its = etcd.dump_keys(store, "contract/")
    assert its.tree == store.tree("contract/") == {"contract/a/x": "ü\n".encode(), "contract/b": b"2"}
    first, second = its.kept["contract/a/x"], its.kept["contract/b"]
    # The index is that of the whole store, to which engines write their heartbeats at any time.
    assert empty.index < first.created == first.modified < second.created == second.modified <= its.index
    assert (first.ttl, second.ttl) == (None, None)
    assert etcd_keys.decode_key_dump(etcd_keys.encode_key_dump(its)) == its
    for key, value in its.tree.items():
        assert store.swap(key, value, None)
    store.put("contract/empty", b"")
    assert (store.swap("contract/empty", b"", b"1"), store.swap("contract/empty", b"1", None)) == (True, True)
    assert etcd.dump_keys(store, "contract/").kept == {}
    assert etcd.gather_server_state(store).commit_index > server.commit_index
