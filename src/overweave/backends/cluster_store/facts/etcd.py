"""The servers of an etcd, the state of each, and its keys. None of it is trusted, like everything from a
host."""

from __future__ import annotations

from contextlib import AbstractContextManager
from urllib.parse import urlsplit

from overweave.backends.cluster_store.clients.protocols import EtcdStore
from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.core.protocols import Json
from overweave.remote.facts.base.parsing import (
    get_text_at,
    normalize_ipv4,
    require_text,
    require_texts,
    require_uint,
    translate_parse_errors,
)

from . import etcd_keys
from .etcd_keys import KeyDump

RAFT_STATE_NAMES = {"StateLeader": "Leader", "StateFollower": "Follower"}
"""Maps etcd's raft states to the names that Consul has for them."""


@frozen
class EtcdMember:
    """An etcd server in the cluster's raft configuration.

    - ``address``: the address and port at which other servers reach it.
    - ``client``: the address at which Docker engines reach it; "" until the server has started.
    """

    id: str
    name: str
    address: str
    client: str


@frozen
class ServerState:
    """The state that an etcd server reports about itself.

    - ``state``: its role in raft.
    - ``leader``: the ID of the server that it follows; "" if it has no leader.
    - ``healthy``: whether it has a leader and no alarm, and the quorum answers.
    """

    id: str
    state: str
    leader: str
    healthy: bool
    version: str
    term: int
    commit_index: int


def fetch_members(store: EtcdStore) -> tuple[EtcdMember, ...]:
    with _translate_store_errors("a server"):
        return tuple(map(_parse_member, store.members()))


def gather_server_state(store: EtcdStore) -> ServerState:
    """Ask one etcd server for its raft role, leader, health, version, term and index."""
    with _translate_store_errors("what a server says of itself"):
        raw = store.server()
        state = require_text(raw["state"])
        return ServerState(
            id=require_text(raw["id"]),
            state=RAFT_STATE_NAMES.get(state, state),
            leader=require_text(raw["leaderInfo"].get("leader") or ""),
            healthy=raw["health"] in ("true", True),
            version=require_text(raw["version"]),
            term=require_uint(raw["term"]),
            commit_index=require_uint(raw["index"]),
        )


def dump_keys(store: EtcdStore, prefix: str) -> KeyDump:
    """Return a consistent snapshot of all keys under a prefix."""
    with _translate_store_errors("its keys"):
        raw = store.dump(prefix)
        return etcd_keys.parse_key_dump(raw["index"], raw["node"])


def _translate_store_errors(subject: str) -> AbstractContextManager[None]:
    """Return a context that turns parse errors into a `StoreError` about ``subject``."""
    return translate_parse_errors(
        f"the store's answer can't be read: {subject}", "`docker logs etcd`", StoreError
    )


def _parse_member(raw: Json) -> EtcdMember:
    peer = urlsplit(require_texts(raw["peerURLs"])[0])
    client = urlsplit(next(iter(require_texts(raw.get("clientURLs"))), ""))
    return EtcdMember(
        id=require_text(raw["id"]),
        name=get_text_at(raw, "name"),
        address=peer.netloc,
        client=normalize_ipv4(client.hostname or ""),
    )
