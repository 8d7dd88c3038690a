"""The `KeyValue` contract, for the unit tests' fake and a real Consul over ssh."""

from __future__ import annotations

import pytest

from overweave.core.errors import StoreError


def test_store_reports_leader(store):
    assert store.leader().endswith(":8300")


def test_stored_keys_are_readable_and_listed_by_prefix(store):
    for key, value in (("t/b", b"1"), ("t/a", b"\x00\xff'"), ("t/a", b"2"), ("u/c", b"3")):
        store.put(key, value)
    assert store.keys("t/") == ["t/a", "t/b"]
    assert [store.get(key) for key in ("t/a", "t/b", "u/c")] == [b"2", b"1", b"3"]
    assert store.tree("t/") == {"t/a": b"2", "t/b": b"1"}


@pytest.mark.parametrize("value", [b"", b"\x00\xff\n", "ü".encode(), bytes(range(256)) * 100], ids=range(4))
def test_binary_values_round_trip(store, value):
    store.put("v/value", value)
    assert store.get("v/value") == value
    assert store.tree("v/") == {"v/value": value}


def test_swap_succeeds_only_if_old_value_matches(store):
    store.put("s/value", b"1")
    assert store.swap("s/value", b"1", b"2")
    assert not store.swap("s/value", b"1", b"3")
    assert store.get("s/value") == b"2"
    assert not store.swap("s/nothing", b"", b"1")
    assert store.keys("s/") == ["s/value"]


def test_swap_creates_only_absent_key_and_deletes_only_unchanged_key(store):
    assert store.swap("m/key", None, b"1")
    assert not store.swap("m/key", None, b"2")
    assert store.get("m/key") == b"1"
    assert not store.swap("m/key", b"2", None)
    assert store.swap("m/key", b"1", None)
    assert store.get("m/key") is None
    assert not store.swap("m/key", b"1", None)
    assert store.swap("m/key", None, None)
    assert store.swap("m/key", None, b"")
    assert store.get("m/key") == b""
    assert not store.swap("m/key", None, b"3")


def test_missing_key_gives_none_and_empty_listing(store):
    assert store.get("nothing/here") is None
    assert store.keys("nothing/") == []
    assert store.tree("nothing/") == {}


def test_unreachable_store_has_no_leader_and_raises_errors(silent_store):
    assert silent_store.leader() == ""
    for call, doing in (
        (lambda: silent_store.keys("t/"), "listing t/"),
        (lambda: silent_store.tree("t/"), "reading all of t/"),
        (lambda: silent_store.get("t/a"), "reading t/a"),
        (lambda: silent_store.put("t/a", b""), "writing t/a"),
        (lambda: silent_store.swap("t/a", b"", b"1"), "changing t/a"),
    ):
        with pytest.raises(StoreError) as caught:
            call()
        assert str(caught.value) == (
            f"the store: {doing}: no answer\n  -> see `docker logs consul` on its host"
        )


@pytest.mark.lab
def test_unstarted_consul_has_no_leader(lab_store):
    assert lab_store[1] == ""
