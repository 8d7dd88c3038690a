"""The state of a Consul: its servers and their raft, its agents, and the sessions of engines.

None of it is trusted, like everything from a host.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import AbstractContextManager

from overweave.backends.cluster_store.clients.protocols import ClusterStore
from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Json
from overweave.remote.facts.base.parsing import (
    UINT_LIMIT,
    get_nested,
    get_text_at,
    require_text,
    translate_parse_errors,
)
from overweave.remote.facts.store.records import NODES_PREFIX

ALIVE, LEFT = 1, 3
MEMBER_STATES = {0: "none", ALIVE: "alive", 2: "leaving", LEFT: "left", 4: "failed"}
"""The states of agents by serf's numbers."""
SECONDS_PER_UNIT = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
DURATION_PART = r"(\d{1,9}(?:\.\d{1,9})?)(ns|us|µs|ms|s|m|h)"
DURATION = re.compile(f"(?:{DURATION_PART})+")


@frozen
class ConsulMember:
    """A Consul agent in the list of members.

    - ``state``: one of `MEMBER_STATES`, or the number of an unknown state.
    - ``id``: the agent's ID in raft and in the catalog.
    - ``version``: the version of Consul that it runs.
    """

    name: str
    address: str
    state: str
    server: bool
    id: str
    version: str

    @property
    def alive(self) -> bool:
        return self.state == MEMBER_STATES[ALIVE]

    @property
    def gone(self) -> bool:
        """Whether the agent has left or was removed, so that nobody waits for it."""
        return self.state == MEMBER_STATES[LEFT]


@frozen
class RaftPeer:
    """A Consul server in the cluster's raft configuration. ``address`` has the form ``ip:port``."""

    id: str
    address: str
    leader: bool
    voter: bool


@frozen
class RaftState:
    """The state of raft on one agent. ``last_contact`` is the seconds since it last heard from the leader, or
    None for never."""

    state: str
    term: int
    last_index: int
    commit_index: int
    applied_index: int
    last_contact: float | None


@frozen
class ConsulAgentInfo:
    """A Consul agent's description of itself. ``raft`` is None for a client."""

    name: str
    id: str
    version: str
    server: bool
    raft: RaftState | None


@frozen
class ConsulSession:
    """A Consul session.

    - ``engine``: the Docker engine whose registration key the session holds, as ``address:port``; "" if it
      holds none.
    - ``node``: the Consul agent that created the session.
    """

    id: str
    engine: str
    node: str
    ttl: str


@frozen
class CatalogNode:
    """A node in Consul's catalog."""

    id: str
    name: str
    address: str


def fetch_agent_info(store: ClusterStore) -> ConsulAgentInfo:
    with _translate_store_errors("what an agent says of itself"):
        raw = store.agent()
        config, raft = raw["Config"], get_nested(raw, "Stats", "raft")
        return ConsulAgentInfo(
            name=require_text(config["NodeName"]),
            id=require_text(config["NodeID"]),
            version=require_text(config["Version"]),
            server=config["Server"] is True,
            raft=_parse_raft_state(raft) if raft else None,
        )


def fetch_members(store: ClusterStore) -> tuple[ConsulMember, ...]:
    """List the Consul agents in the gossip pool, with their states."""
    with _translate_store_errors("a member"):
        return tuple(map(_parse_member, store.members()))


def fetch_raft_peers(store: ClusterStore) -> tuple[RaftPeer, ...]:
    return _parse_raft_peers(store.servers())


def fetch_local_raft_peers(store: ClusterStore) -> tuple[RaftPeer, ...]:
    """Return the raft peers from the configuration of the server that is asked. Unlike `fetch_raft_peers`,
    this works without a leader."""
    return _parse_raft_peers(store.servers_as_known())


def fetch_catalog_nodes(store: ClusterStore) -> tuple[CatalogNode, ...]:
    with _translate_store_errors("a node of the catalog"):
        return tuple(
            CatalogNode(get_text_at(raw, "ID"), require_text(raw["Node"]), get_text_at(raw, "Address"))
            for raw in store.catalog()
        )


def fetch_sessions(store: ClusterStore) -> tuple[ConsulSession, ...]:
    """List Consul's sessions, each with the Docker engine whose registration key it holds."""
    engines = {
        id_: to_safe_line(key.removeprefix(NODES_PREFIX), 100)
        for key, id_ in store.holders(NODES_PREFIX).items()
    }
    with _translate_store_errors("a session"):
        return tuple(
            ConsulSession(
                require_text(raw["ID"]),
                engines.get(raw["ID"], ""),
                require_text(raw["Node"]),
                get_text_at(raw, "TTL"),
            )
            for raw in store.sessions()
        )


def parse_go_duration(duration: str) -> float | None:
    """Return the seconds of a duration that Go printed, or None for ``never`` and any other text."""
    if duration == "0":
        return 0.0
    if len(duration) > 40 or not DURATION.fullmatch(duration):
        return None
    parts = re.findall(DURATION_PART, duration)
    return sum(float(number) * SECONDS_PER_UNIT[unit] for number, unit in parts)


def find_agents_with_stale_id(
    catalog: Sequence[CatalogNode], agents: Sequence[ConsulMember]
) -> list[ConsulMember]:
    """The agents that the catalog lists with an id that they no longer have.

    Consul reserves a name for the id that had it first, and would never accept these agents (``Node name
    host1 is reserved by node …``). This happens when a snapshot is restored to new servers.
    """
    ids = {node.name: node.id for node in catalog}
    return [
        member
        for member in agents
        if member.alive and member.id and ids.get(member.name, member.id) != member.id
    ]


def _translate_store_errors(subject: str) -> AbstractContextManager[None]:
    """Return a context that turns parse errors into a `StoreError` about ``subject``."""
    return translate_parse_errors(
        f"the store's answer can't be read: {subject}", "`docker logs consul`", StoreError
    )


def _parse_member(raw: Json) -> ConsulMember:
    tags = raw.get("Tags") or {}
    state = raw["Status"]
    return ConsulMember(
        name=require_text(raw["Name"]),
        address=require_text(raw["Addr"]),
        state=MEMBER_STATES[state]
        if isinstance(state, int) and state in MEMBER_STATES
        else to_safe_line(state, 20),
        server=tags.get("role") == "consul",
        id=get_text_at(tags, "id"),
        version=get_text_at(tags, "build").partition(":")[0],
    )


def _parse_raft_peers(servers: list[Json]) -> tuple[RaftPeer, ...]:
    with _translate_store_errors("a server"):
        return tuple(
            RaftPeer(
                require_text(raw["ID"]),
                require_text(raw["Address"]),
                raw["Leader"] is True,
                raw["Voter"] is True,
            )
            for raw in servers
        )


def _parse_raft_state(raw: Json) -> RaftState:
    return RaftState(
        state=require_text(raw["state"]),
        term=_parse_numeric_string(raw["term"]),
        last_index=_parse_numeric_string(raw["last_log_index"]),
        commit_index=_parse_numeric_string(raw["commit_index"]),
        applied_index=_parse_numeric_string(raw["applied_index"]),
        last_contact=parse_go_duration(require_text(raw["last_contact"])),
    )


def _parse_numeric_string(value: object) -> int:
    """Parse an unsigned integer that Consul has written as a string."""
    digits = require_text(value)
    if not (digits.isascii() and digits.isdigit() and len(digits) < 20 and int(digits) < UINT_LIMIT):
        raise ValueError(f"{digits!r:.80} is no number")
    return int(digits)
