"""The servers of an etcd, the state of each, and its keys. None of it is trusted, like everything from a
host."""

from __future__ import annotations

from contextlib import AbstractContextManager
from urllib.parse import urlsplit

from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.core.protocols import Json
from overweave.core.store_protocols import EtcdStore
from overweave.remote.facts.parsing import ipv4, reading_answer, text, text_at, texts, whole

from . import etcd_keys
from .etcd_keys import Keys

STATES = {"StateLeader": "Leader", "StateFollower": "Follower"}
"""The states of etcd by the names that Consul has for them."""


@frozen
class EtcdMember:
    """A server in raft's configuration. Other servers reach it at ``address``, which has a port, and engines
    at ``client``, which is "" until the server has started."""

    id: str
    name: str
    address: str
    client: str


@frozen
class ServerState:
    """The state that a server reports. ``leader`` is the id of the server that it follows, "" for none.
    ``healthy``: it has a leader and no alarm, and the quorum answers."""

    id: str
    state: str
    leader: str
    healthy: bool
    version: str
    term: int
    commit_index: int


def members(store: EtcdStore) -> tuple[EtcdMember, ...]:
    with _reading("a server"):
        return tuple(map(_member, store.members()))


def gather_server(store: EtcdStore) -> ServerState:
    with _reading("what a server says of itself"):
        raw = store.server()
        state = text(raw["state"])
        return ServerState(
            id=text(raw["id"]),
            state=STATES.get(state, state),
            leader=text(raw["leaderInfo"].get("leader") or ""),
            healthy=raw["health"] in ("true", True),
            version=text(raw["version"]),
            term=whole(raw["term"]),
            commit_index=whole(raw["index"]),
        )


def keys(store: EtcdStore, prefix: str) -> Keys:
    """All keys under a prefix, from one moment."""
    with _reading("its keys"):
        raw = store.dump(prefix)
        return etcd_keys.of_answer(raw["index"], raw["node"])


def _reading(what: str) -> AbstractContextManager[None]:
    return reading_answer(f"the store's answer can't be read: {what}", "`docker logs etcd`", StoreError)


def _member(raw: Json) -> EtcdMember:
    peer = urlsplit(texts(raw["peerURLs"])[0])
    client = urlsplit(next(iter(texts(raw.get("clientURLs"))), ""))
    return EtcdMember(
        id=text(raw["id"]),
        name=text_at(raw, "name"),
        address=peer.netloc,
        client=ipv4(client.hostname or ""),
    )
