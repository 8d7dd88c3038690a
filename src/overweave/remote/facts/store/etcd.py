"""The servers of an etcd, the state of each, and its keys. None of it is trusted, like everything from a
host."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar
from urllib.parse import urlsplit

from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.core.protocols import Json
from overweave.core.store_protocols import EtcdStore
from overweave.remote.facts.parsing import ipv4, text, texts, whole

from . import etcd_keys
from .etcd_keys import Keys

STATES = {"StateLeader": "Leader", "StateFollower": "Follower"}
"""The states of etcd by the names that Consul has for them."""
T = TypeVar("T")


@frozen
class Member:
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


def members(store: EtcdStore) -> tuple[Member, ...]:
    return tuple(_parse(_member, raw, "a server") for raw in store.members())


def gather_server(store: EtcdStore) -> ServerState:
    return _parse(_parse_server, store.server(), "what a server says of itself")


def keys(store: EtcdStore, prefix: str) -> Keys:
    """All keys under a prefix, from one moment."""
    return _parse(lambda raw: etcd_keys.of_answer(raw["index"], raw["node"]), store.dump(prefix), "its keys")


def _parse(make: Callable[[Json], T], raw: Json, what: str) -> T:
    try:
        return make(raw)
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as e:
        raise StoreError(
            f"the store's answer can't be read: {what}: {type(e).__name__}: {one_line(e, 200)}",
            hint="please report this with the output of `docker logs etcd`",
        ) from e


def _member(raw: Json) -> Member:
    peer = urlsplit(texts(raw["peerURLs"])[0])
    client = urlsplit(next(iter(texts(raw.get("clientURLs"))), ""))
    return Member(
        id=text(raw["id"]),
        name=text(raw.get("name") or ""),
        address=peer.netloc,
        client=ipv4(client.hostname or ""),
    )


def _parse_server(raw: Json) -> ServerState:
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
