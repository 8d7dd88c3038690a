"""The `ClusterStore` contract beyond keys, for the unit tests' fake and a real Consul over ssh."""

from __future__ import annotations

import io
import uuid
from base64 import b64encode

import pytest
from tests.contract.fakes import FakeStore

from overweave.backends.cluster_store.facts import consul as facts
from overweave.backends.cluster_store.facts import snapshot
from overweave.core.command import Secret
from overweave.core.errors import StoreError


def test_single_server_is_leader_voter_and_up_to_date(store):
    store.put("c/a", b"1")
    (peer,) = facts.fetch_raft_peers(store)
    assert (peer.leader, peer.voter, peer.address) == (True, True, store.leader())
    (member,) = facts.fetch_members(store)
    assert (member.alive, member.server, member.id) == (True, True, peer.id)
    agent = facts.fetch_agent_info(store)
    assert (agent.id, agent.name, agent.version) == (peer.id, member.name, member.version)
    assert agent.raft is not None
    assert (agent.raft.state, agent.raft.last_contact) == ("Leader", 0)
    assert 0 < agent.raft.commit_index <= agent.raft.last_index
    (node,) = facts.fetch_catalog_nodes(store)
    assert (node.id, node.name, node.address) == (peer.id, member.name, member.address)
    assert facts.find_agents_with_stale_id([node], [member]) == []


def test_server_local_peer_list_matches_raft_peers(store):
    assert facts.fetch_local_raft_peers(store) == facts.fetch_raft_peers(store)


def test_unused_store_has_no_sessions(store):
    assert facts.fetch_sessions(store) == ()
    assert store.holders("docker/nodes/") == {}


def test_restore_returns_keys_to_snapshot_state(store):
    store.put("b/kept", b"1")
    saved = store.save()
    assert snapshot.verify_snapshot(io.BytesIO(saved)).index > 0
    store.put("b/kept", b"2")
    store.put("b/later", b"3")
    store.restore(saved)
    assert store.tree("b/") == {"b/kept": b"1"}
    store.put("b/later", b"4")
    assert store.keys("b/") == ["b/kept", "b/later"]


def test_restore_rejects_invalid_snapshot(store):
    store.put("n/kept", b"1")
    with pytest.raises(StoreError, match="restoring a snapshot: status 500"):
        store.restore(b"no snapshot")
    assert store.get("n/kept") == b"1"


def test_reregistering_node_changes_catalog_id(store):
    (node,) = facts.fetch_catalog_nodes(store)
    store.register_anew(node.name, "446c6b2c-1411-7730-aee9-f9d3dd1ef2f7", node.address)
    assert facts.fetch_catalog_nodes(store)[0].id == "446c6b2c-1411-7730-aee9-f9d3dd1ef2f7"
    assert facts.find_agents_with_stale_id(
        facts.fetch_catalog_nodes(store), facts.fetch_members(store)
    ) == list(facts.fetch_members(store))
    store.register_anew(node.name, node.id, node.address)
    assert facts.fetch_catalog_nodes(store) == (node,)


def test_granting_access_to_new_acl_token_revokes_the_previous_token(store):
    old_token, new_token = (Secret(str(uuid.uuid4())) for _ in range(2))
    assert not store.admits(old_token)
    for _ in range(2):
        store.grant("somebody", 'key_prefix "some/" { policy = "write" }', old_token)
        assert store.admits(old_token)
    store.grant("somebody", 'key_prefix "other/" { policy = "write" }', new_token)
    assert store.admits(new_token)
    assert not store.admits(old_token)


def list_gossip_keys(store):
    if isinstance(store, FakeStore):
        return {store.key.reveal()}
    return {key for ring in store._request_json("get", "/v1/operator/keyring") for key in ring["Keys"]}


def test_new_gossip_key_replaces_the_old_one(store):
    first, second = (b64encode(bytes([number]) * 32).decode() for number in (1, 2))
    for key in (first, first, second):
        store.gossip_with(Secret(key))
        assert list_gossip_keys(store) == {key}


def test_removing_unknown_agent_or_server_fails(store):
    with pytest.raises(StoreError, match=r"removing the agent no/body: 500 .*No node found.*'no/body'"):
        store.force_leave("no/body")
    id_ = "446c6b2c-1411-7730-aee9-f9d3dd1ef2f7"
    with pytest.raises(StoreError, match=rf"removing the server {id_} from raft: 500 .*was not found"):
        store.remove_server(id_)
    assert [peer.voter for peer in facts.fetch_raft_peers(store)] == [True]


def test_unreachable_store_raises_error_naming_operation(silent_store):
    for call, doing in (
        (silent_store.agent, "reading the agent's state"),
        (silent_store.members, "listing the agents"),
        (silent_store.servers, "listing the voters"),
        (silent_store.servers_as_known, "listing the voters that this server knows"),
        (silent_store.leave, "telling the agent to leave"),
        (silent_store.catalog, "listing the catalog's nodes"),
        (silent_store.sessions, "listing the sessions"),
        (lambda: silent_store.holders("t/"), "reading who holds t/"),
        (lambda: silent_store.save(), "making a snapshot"),
        (lambda: silent_store.restore(b""), "restoring a snapshot"),
        (lambda: silent_store.admits(Secret("t")), "checking whether a token is known"),
        (lambda: silent_store.grant("e", "", Secret("t")), "granting access to e"),
        (lambda: silent_store.gossip_with(Secret("k")), "setting the gossip key"),
        (lambda: silent_store.register_anew("h", "1", "127.0.0.1"), "registering h again"),
        (lambda: silent_store.force_leave("h"), "removing the agent h"),
        (lambda: silent_store.remove_server("1"), "removing the server 1 from raft"),
    ):
        with pytest.raises(StoreError) as caught:
            call()
        assert str(caught.value) == (
            f"the store: {doing}: no answer\n  -> see `docker logs consul` on its host"
        )
