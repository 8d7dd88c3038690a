"""Tests how etcd's answers about itself are read, and malformed ones refused."""

from __future__ import annotations

import pytest

from overweave.backends.cluster_store.facts import etcd
from overweave.backends.cluster_store.facts.etcd import EtcdMember, ServerState
from overweave.core.errors import StoreError

STATS = {
    "name": "host1",
    "id": "8e9e05c52164694d",
    "state": "StateLeader",
    "startTime": "2026-11-22T19:00:00Z",
    "leaderInfo": {"leader": "8e9e05c52164694d", "uptime": "1m", "startTime": "2026-11-22T19:00:00Z"},
    "health": "true",
    "version": "3.4.23",
    "term": 2,
    "index": 71,
}
MEMBER = {
    "id": "8e9e05c52164694d",
    "name": "host1",
    "peerURLs": ["https://10.0.0.1:2380"],
    "clientURLs": ["https://10.0.0.1:2379"],
}


class CannedEtcd:
    """An `EtcdStore` that returns the given answer to every call."""

    def __init__(self, answer):
        self.answer = answer

    def members(self):
        return [self.answer]

    def server(self):
        return self.answer

    def dump(self, prefix):
        return self.answer


def test_etcd_member_has_client_address_only_once_started():
    assert etcd.fetch_members(CannedEtcd(MEMBER)) == (
        EtcdMember("8e9e05c52164694d", "host1", "10.0.0.1:2380", "10.0.0.1"),
    )
    (new,) = etcd.fetch_members(CannedEtcd({"id": "1", "name": "", "peerURLs": ["https://10.0.0.2:2380"]}))
    assert (new.name, new.address, new.client) == ("", "10.0.0.2:2380", "")


def test_etcd_server_state_includes_leader_health_and_raft_index():
    server = ServerState("8e9e05c52164694d", "Leader", "8e9e05c52164694d", True, "3.4.23", 2, 71)
    assert etcd.gather_server_state(CannedEtcd(STATS)) == server
    lost = STATS | {"state": "StateCandidate", "leaderInfo": {}, "health": "false"}
    found = etcd.gather_server_state(CannedEtcd(lost))
    assert (found.state, found.leader, found.healthy) == ("StateCandidate", "", False)


@pytest.mark.parametrize(
    ("call", "answer", "what"),
    [
        (etcd.fetch_members, {"id": "1", "name": "n", "peerURLs": []}, "a server: IndexError"),
        (etcd.fetch_members, {"id": 1, "name": "n", "peerURLs": ["x"]}, "a server: ValueError"),
        (etcd.fetch_members, [], "a server: TypeError"),
        (etcd.gather_server_state, STATS | {"index": -1}, "what a server says of itself: ValueError"),
        (
            etcd.gather_server_state,
            STATS | {"leaderInfo": None},
            "what a server says of itself: AttributeError",
        ),
        (etcd.gather_server_state, {}, "what a server says of itself: KeyError"),
        (lambda store: etcd.dump_keys(store, "docker/"), {"index": 1}, "its keys: KeyError"),
        (lambda store: etcd.dump_keys(store, "docker/"), {"index": 1, "node": 7}, "its keys: AttributeError"),
    ],
    ids=range(8),
)
def test_malformed_etcd_response_raises_store_error(call, answer, what):
    with pytest.raises(StoreError) as caught:
        call(CannedEtcd(answer))
    assert str(caught.value).startswith(f"the store's answer can't be read: {what}")
    assert caught.value.hint == "please report this with the output of `docker logs etcd`"
