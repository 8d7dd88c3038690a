"""Tests restoring a backup into the store, after which its agents and the engines register again."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeStore, make_consul_snapshot
from tests.unit.remote.test_apply import FakeFleet, capture_error

from overweave.backends.cluster_store.facts import consul as facts
from overweave.backends.cluster_store.steps.store_restore import (
    LEADER_SECONDS,
    MAX_RESTORE_ROUNDS,
    REGISTERED_SECONDS,
    RestoreKeys,
    RestoreStore,
)
from overweave.core.errors import DeadlineExceeded, StoreError
from overweave.remote.facts.store.records import (
    ENDPOINTS_PREFIX,
    NETWORKS_PREFIX,
    NODES_PREFIX,
    OVERLAYS_PREFIX,
    SUBNETS_PREFIX,
)

NODE = "10.0.0.1:2376"


@pytest.fixture
def hosts(tmp_path):
    return FakeFleet(tmp_path)


def make_restore_step(saved, **engines):
    return RestoreStore("a", "why", "of yesterday", saved, engines)


def save_marked_snapshot(store):
    store.put("t/kept", b"1")
    return store.save()


def test_snapshot_restore_replaces_data_and_does_not_wait_if_docker_hosts_are_registered(hosts):
    older = FakeStore()
    older.hold(NODES_PREFIX + NODE, "s1")
    hosts.store.put("t/later", b"2")
    hosts.do(make_restore_step(save_marked_snapshot(older), a=NODE))
    assert hosts.store.tree("t/") == {"t/kept": b"1"}
    assert hosts.clock.pauses == []


def test_snapshot_restore_replaces_outdated_consul_node_id_in_catalog_with_current_id(hosts):
    older = FakeStore()
    older.register_anew("h", "another-id", "127.0.0.1")
    hosts.do(make_restore_step(save_marked_snapshot(older)))
    assert [node.id for node in facts.fetch_catalog_nodes(hosts.store)] == [FakeStore.ID]


def test_snapshot_restore_finishes_after_timeout_if_docker_host_never_registers_again(hosts):
    # A key that no session holds is one that the snapshot has brought, not the engine.
    hosts.store.put(NODES_PREFIX + NODE, b"")
    hosts.do(make_restore_step(save_marked_snapshot(hosts.store), a=NODE))
    assert sum(hosts.clock.pauses) == pytest.approx(REGISTERED_SECONDS)


def test_restore_fails_when_no_leader_is_elected(hosts):
    saved = save_marked_snapshot(FakeStore())
    hosts.store.leader = lambda: ""
    assert capture_error(lambda: hosts.do(make_restore_step(saved)), DeadlineExceeded) == (
        f"a: the restored store has elected no leader: not within {LEADER_SECONDS:g} s\n"
        "  -> see `docker logs consul` on the host"
    )


def test_restore_fails_when_agent_catalog_stays_unavailable(hosts):
    saved = save_marked_snapshot(FakeStore())

    def refuses():
        raise StoreError("no leader")

    hosts.store.catalog = refuses
    assert capture_error(lambda: hosts.do(make_restore_step(saved)), DeadlineExceeded) == (
        f"a: the restored store does not know its own agents: not within {LEADER_SECONDS:g} s\n"
        "  -> see `docker logs consul` on the host"
    )


def test_restoring_invalid_snapshot_fails_and_keeps_data(hosts):
    hosts.store.put("t/kept", b"1")
    assert capture_error(lambda: hosts.do(make_restore_step(b"no snapshot")), StoreError).startswith(
        "a: the store: restoring a snapshot: status 500"
    )
    assert hosts.store.tree("t/") == {"t/kept": b"1"}
    assert hosts.store.restore(make_consul_snapshot(b"[{}, {}, {}]")) is None


MASK_KEY = f"{SUBNETS_PREFIX}10.9.0.0/24"
BACKUP_KEYS = {
    f"{NETWORKS_PREFIX}n": b"network",
    f"{ENDPOINTS_PREFIX}n/e": b"endpoint",
    f"{OVERLAYS_PREFIX}n": b"overlay",
    MASK_KEY: b"mask",
}


class RecordingStore(FakeStore):
    """A store that records changed keys. ``meanwhile`` holds an engine's writes, one before each change."""

    def __init__(self, *meanwhile):
        super().__init__()
        self.changed, self.meanwhile = [], [*meanwhile]

    def swap(self, key, old, new):
        if self.meanwhile:
            self.put(*self.meanwhile.pop(0))
        self.changed.append(key)
        return super().swap(key, old, new)


def make_restore_keys_step(keys=BACKUP_KEYS, **engines):
    return RestoreKeys("a", "why", "of yesterday", keys, engines)


def test_restoring_kv_backup_writes_only_changed_keys_in_dependency_order(hosts):
    hosts.store = RecordingStore()
    for key, value in (
        (f"{NETWORKS_PREFIX}later", b"1"),
        (f"{ENDPOINTS_PREFIX}later/e", b"1"),
        (f"{OVERLAYS_PREFIX}n", b"overlay"),
        (MASK_KEY, b"other"),
        (NODES_PREFIX + NODE, b"x"),
        ("overweave/proven", b"1"),
    ):
        hosts.store.put(key, value)
    hosts.do(make_restore_keys_step(a=NODE))
    assert hosts.store.changed == [
        f"{NETWORKS_PREFIX}later",
        f"{ENDPOINTS_PREFIX}later/e",
        MASK_KEY,
        f"{ENDPOINTS_PREFIX}n/e",
        f"{NETWORKS_PREFIX}n",
    ]
    assert hosts.store.tree("") == BACKUP_KEYS | {NODES_PREFIX + NODE: b"x", "overweave/proven": b"1"}
    hosts.do(make_restore_keys_step(a=NODE))
    assert len(hosts.store.changed) == 5, "nothing is changed twice"
    assert hosts.clock.pauses == []


def test_restoring_kv_backup_retries_keys_that_docker_changed_concurrently(hosts):
    hosts.store = RecordingStore((MASK_KEY, b"1"), (f"{NETWORKS_PREFIX}n", b"2"))
    hosts.do(make_restore_keys_step())
    assert hosts.store.tree("docker/") == BACKUP_KEYS
    assert ("a", "2 keys have changed in the meantime: try again") in hosts.said


def test_restoring_kv_backup_fails_when_docker_keeps_overwriting_keys(hosts):
    hosts.store = RecordingStore(*((MASK_KEY, b"%d" % n) for n in range(100)))
    assert capture_error(lambda: hosts.do(make_restore_keys_step({MASK_KEY: b"mask"})), StoreError) == (
        "a: the store still differs from the backup after 5 tries: engines keep writing to it\n"
        "  -> run the same command again while no containers start or stop"
    )


def test_restoring_kv_backup_warns_when_docker_host_does_not_register_in_store_again(hosts):
    hosts.do(make_restore_keys_step(a=NODE))
    assert sum(hosts.clock.pauses) == pytest.approx(REGISTERED_SECONDS)
    assert ("a", f"warning: the engine is not registered after {REGISTERED_SECONDS:g} s") in hosts.said


def test_restoring_kv_backup_succeeds_when_only_last_allowed_attempt_has_no_conflict(hosts):
    hosts.store = RecordingStore(*((MASK_KEY, b"%d" % n) for n in range(MAX_RESTORE_ROUNDS - 1)))
    hosts.do(make_restore_keys_step({MASK_KEY: b"mask"}))
    assert hosts.store.tree("docker/") == {MASK_KEY: b"mask"}
    assert len(hosts.store.changed) == MAX_RESTORE_ROUNDS
