"""The state of a Consul: its servers and their raft, its agents, and the sessions of engines.

None of it is trusted, like everything from a host.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import AbstractContextManager

from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.core.protocols import Json
from overweave.core.store_protocols import ClusterStore
from overweave.remote.facts.parsing import LARGEST, nested, reading_answer, text, text_at

from .records import NODES

ALIVE, LEFT = 1, 3
STATES = {0: "none", ALIVE: "alive", 2: "leaving", LEFT: "left", 4: "failed"}
"""The states of agents by serf's numbers."""
UNITS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
PART = r"(\d{1,9}(?:\.\d{1,9})?)(ns|us|µs|ms|s|m|h)"
DURATION = re.compile(f"(?:{PART})+")


@frozen
class ConsulMember:
    """An agent. ``state`` is one of `STATES`, or an unknown number. ``id`` is the one in raft and in the
    catalog. ``version`` is that of its program."""

    name: str
    address: str
    state: str
    server: bool
    id: str
    version: str

    @property
    def alive(self) -> bool:
        return self.state == STATES[ALIVE]

    @property
    def gone(self) -> bool:
        """Whether it has left, or was removed, so that nobody waits for it."""
        return self.state == STATES[LEFT]


@frozen
class Peer:
    """A server in raft's configuration. ``address`` has a port."""

    id: str
    address: str
    leader: bool
    voter: bool


@frozen
class Raft:
    """The state of raft on one agent. ``last_contact`` with the leader was so many seconds ago, None for
    never."""

    state: str
    term: int
    last_index: int
    commit_index: int
    applied_index: int
    last_contact: float | None


@frozen
class Agent:
    """``raft`` is None for a client."""

    name: str
    id: str
    version: str
    server: bool
    raft: Raft | None


@frozen
class Lease:
    """A session. ``engine`` is the engine that it registers, as ``address:port``, "" if it holds no key.
    ``node`` is the agent that created it."""

    id: str
    engine: str
    node: str
    ttl: str


@frozen
class Node:
    """A node of the catalog."""

    id: str
    name: str
    address: str


def agent(store: ClusterStore) -> Agent:
    with _reading("what an agent says of itself"):
        raw = store.agent()
        config, raft = raw["Config"], nested(raw, "Stats", "raft")
        return Agent(
            name=text(config["NodeName"]),
            id=text(config["NodeID"]),
            version=text(config["Version"]),
            server=config["Server"] is True,
            raft=_raft(raft) if raft else None,
        )


def members(store: ClusterStore) -> tuple[ConsulMember, ...]:
    with _reading("a member"):
        return tuple(map(_member, store.members()))


def peers(store: ClusterStore) -> tuple[Peer, ...]:
    return _peers(store.servers())


def peers_as_known(store: ClusterStore) -> tuple[Peer, ...]:
    """Like `peers`, but from the configuration of the server that is asked. This works without a leader."""
    return _peers(store.servers_as_known())


def nodes(store: ClusterStore) -> tuple[Node, ...]:
    with _reading("a node of the catalog"):
        return tuple(
            Node(text_at(raw, "ID"), text(raw["Node"]), text_at(raw, "Address")) for raw in store.catalog()
        )


def leases(store: ClusterStore) -> tuple[Lease, ...]:
    engines = {id_: one_line(key.removeprefix(NODES), 100) for key, id_ in store.holders(NODES).items()}
    with _reading("a session"):
        return tuple(
            Lease(text(raw["ID"]), engines.get(raw["ID"], ""), text(raw["Node"]), text_at(raw, "TTL"))
            for raw in store.sessions()
        )


def seconds_of(duration: str) -> float | None:
    """The seconds of a duration that Go printed. None for ``never`` and any other text."""
    if duration == "0":
        return 0.0
    if len(duration) > 40 or not DURATION.fullmatch(duration):
        return None
    parts = re.findall(PART, duration)
    return sum(float(number) * UNITS[unit] for number, unit in parts)


def stale_nodes(known: Sequence[Node], agents: Sequence[ConsulMember]) -> list[ConsulMember]:
    """The agents that the catalog lists with an id that they no longer have.

    Consul reserves a name for the id that had it first, and would never accept these agents (``Node name
    host1 is reserved by node …``). This happens when a snapshot is restored to new servers.
    """
    ids = {node.name: node.id for node in known}
    return [
        member
        for member in agents
        if member.alive and member.id and ids.get(member.name, member.id) != member.id
    ]


def _reading(what: str) -> AbstractContextManager[None]:
    return reading_answer(f"the store's answer can't be read: {what}", "`docker logs consul`", StoreError)


def _member(raw: Json) -> ConsulMember:
    tags = raw.get("Tags") or {}
    state = raw["Status"]
    return ConsulMember(
        name=text(raw["Name"]),
        address=text(raw["Addr"]),
        state=STATES[state] if isinstance(state, int) and state in STATES else one_line(state, 20),
        server=tags.get("role") == "consul",
        id=text_at(tags, "id"),
        version=text_at(tags, "build").partition(":")[0],
    )


def _peers(servers: list[Json]) -> tuple[Peer, ...]:
    with _reading("a server"):
        return tuple(
            Peer(text(raw["ID"]), text(raw["Address"]), raw["Leader"] is True, raw["Voter"] is True)
            for raw in servers
        )


def _raft(raw: Json) -> Raft:
    return Raft(
        state=text(raw["state"]),
        term=_number(raw["term"]),
        last_index=_number(raw["last_log_index"]),
        commit_index=_number(raw["commit_index"]),
        applied_index=_number(raw["applied_index"]),
        last_contact=seconds_of(text(raw["last_contact"])),
    )


def _number(value: object) -> int:
    """Consul writes these numbers as texts."""
    words = text(value)
    if not (words.isascii() and words.isdigit() and len(words) < 20 and int(words) < LARGEST):
        raise ValueError(f"{words!r:.80} is no number")
    return int(words)
