"""Tests how Consul's answers about itself are read, and malformed ones refused."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeStore

from overweave.backends.cluster_store.facts import consul as facts
from overweave.backends.cluster_store.facts.consul import CatalogNode, ConsulMember, ConsulSession
from overweave.core.errors import StoreError


@pytest.mark.parametrize(
    ("told", "seconds"),
    [
        ("0", 0.0),
        ("0s", 0.0),
        ("12.5ms", 0.0125),
        ("1m30s", 90.0),
        ("150µs", 0.00015),
        ("never", None),
        ("", None),
        ("-1s", None),
        ("9" * 100 + "s", None),
    ],
)
def test_go_durations_are_parsed_to_seconds(told, seconds):
    assert facts.parse_go_duration(told) == (None if seconds is None else pytest.approx(seconds))


def test_consul_session_is_attributed_to_docker_host_whose_node_key_it_locks():
    store = FakeStore()
    store.hold("docker/nodes/10.0.0.1:2376", "s1")
    assert facts.fetch_sessions(store) == (ConsulSession("s1", "10.0.0.1:2376", "h", "10s"),)


def test_alive_consul_agent_whose_node_id_differs_from_catalog_is_detected():
    def member(name, id_, state="alive"):
        return ConsulMember(name, "10.0.0.1", state, True, id_, "1.15.4")

    catalog = [
        CatalogNode("old", "a", "10.0.0.1"),
        CatalogNode("b1", "b", "10.0.0.2"),
        CatalogNode("old", "c", "10.0.0.3"),
    ]
    gossip_members = [member("a", "new"), member("b", "b1"), member("c", "new", "failed"), member("d", "d1")]
    assert facts.find_agents_with_stale_id(catalog, gossip_members) == [gossip_members[0]]


class MalformedStore(FakeStore):
    """A store that returns ``lie`` for every query about itself."""

    def __init__(self, lie):
        super().__init__()
        self.lie = lie

    def agent(self):
        return self.lie

    def members(self):
        return [self.lie]

    servers = catalog = sessions = members


OVERSIZED_RAFT_STATS = {"state": "x", "term": "1", "last_log_index": "1", "commit_index": "9" * 40}
MALFORMED_RESPONSES = [
    None,
    7,
    [],
    {},
    {"Config": 3},
    {"Config": {"NodeName": 1}},
    {"Tags": "x", "Status": [], "ID": 1},
]
MALFORMED_RESPONSES.append(
    {
        "Config": dict.fromkeys(("NodeName", "NodeID", "Version"), "x") | {"Server": True},
        "Stats": {"raft": OVERSIZED_RAFT_STATS},
    }
)


@pytest.mark.parametrize("lie", MALFORMED_RESPONSES, ids=range(len(MALFORMED_RESPONSES)))
@pytest.mark.parametrize(
    "ask",
    [
        facts.fetch_agent_info,
        facts.fetch_members,
        facts.fetch_raft_peers,
        facts.fetch_catalog_nodes,
        facts.fetch_sessions,
    ],
)
def test_malformed_consul_response_raises_store_error(ask, lie):
    with pytest.raises(StoreError, match="the store's answer can't be read: "):
        ask(MalformedStore(lie))


def test_store_error_names_malformed_object_and_missing_key():
    with pytest.raises(StoreError) as caught:
        facts.fetch_members(MalformedStore({}))
    assert str(caught.value) == (
        "the store's answer can't be read: a member: KeyError: 'Status'\n"
        "  -> please report this with the output of `docker logs consul`"
    )
