"""The push/pull of hashicorp/memberlist (net.go, state.go), with which engines gossip on port 7946.

A message begins with a byte for its type. In a push/pull, a msgpack map with ``Nodes``, ``UserStateLen`` and
``Join`` follows, then one map for each node, then the user state. An engine compresses its answer: that has
type 9 and a map with ``Algo`` and ``Buf``. Measured on Docker 20.10.

Answers come from the network, so all sizes and types are checked. A bad one raises a `ValueError` whose text
continues "the answer …".
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from typing import Protocol

from .lzw import decompress
from .msgpack import Truncated, Unpacker, pack

PUSH_PULL, USER, COMPRESSED = 6, 8, 9
ALIVE = 0
PUSH_PULL_SECONDS = 5.0
MAX_ANSWER_BYTES = 2 << 20
"""The size limit of an answer. 25 engines need 6 KB."""
MAX_NODES = 10_000
MAX_INCARNATION = (1 << 32) - 2
"""memberlist stores a uint32, and there must be room for one more."""


class SocketLike(Protocol):
    """The methods of a connected socket that a push/pull needs."""

    def settimeout(self, seconds: float, /) -> None: ...
    def sendall(self, data: bytes, /) -> None: ...
    def recv(self, size: int, /) -> bytes: ...


@dataclass(frozen=True)
class GossipMember:
    """A Docker engine's entry in another engine's list of gossip members.

    - ``incarnation``: the entry's version counter. Of two entries for an engine, the higher one wins.
    - ``state``: the gossip protocol's number for the member's state, such as `ALIVE`.
    - ``meta``, ``versions``: opaque bytes of the protocol, which are sent back as they were read.
    """

    name: str
    address: IPv4Address
    port: int
    incarnation: int
    state: int
    meta: bytes = b""
    versions: bytes = b""

    @property
    def alive(self) -> bool:
        return self.state == ALIVE

    def build_alive_record(self, known: GossipMember | None) -> GossipMember:
        """Return the record that declares this member alive to an engine that has lost it. ``known`` is that
        engine's current record.

        If the engine believes that the member is dead, only a higher incarnation brings it back. The member
        hears of that, and answers with an even higher one (aliveNode: "if we are the node, refute").
        """
        incarnation = max(self.incarnation, known.incarnation + 1 if known else 0)
        return replace(self, state=ALIVE, incarnation=incarnation)


@dataclass(frozen=True)
class GossipState:
    """An engine's answer to a push/pull: the members that it knows, and Serf's ``user_state``."""

    members: tuple[GossipMember, ...]
    user_state: bytes = b""


def push_pull(connection: SocketLike, members: Iterable[GossipMember] = ()) -> GossipState:
    """Send ``members`` to an engine's gossip port, and return its member list and Serf state. Without
    ``members``, this only reads."""
    data = b""
    deadline = time.monotonic() + PUSH_PULL_SECONDS
    connection.settimeout(PUSH_PULL_SECONDS)
    connection.sendall(encode_push_pull(members))
    while chunk := connection.recv(1 << 16):
        data += chunk
        try:
            return decode_push_pull(data)
        except Truncated:
            if len(data) > MAX_ANSWER_BYTES or time.monotonic() > deadline:
                raise ValueError("has no end") from None
    raise ValueError("breaks off: the engine hung up")


def encode_push_pull(members: Iterable[GossipMember]) -> bytes:
    """Build a push/pull message that lists ``members``, without the join flag."""
    nodes = [
        pack(
            {
                "Name": member.name,
                "Addr": member.address.packed,
                "Port": member.port,
                "Meta": member.meta,
                "Incarnation": member.incarnation,
                "State": member.state,
                "Vsn": member.versions,
            }
        )
        for member in members
    ]
    header = pack({"Nodes": len(nodes), "UserStateLen": 0, "Join": False})
    return b"".join((bytes((PUSH_PULL,)), header, *nodes))


def decode_push_pull(data: bytes) -> GossipState:
    """Parse a plain or compressed push/pull message. Raises `Truncated` if more bytes are needed."""
    message = Unpacker(data)
    (kind,) = message.read_bytes(1)
    if kind == COMPRESSED:
        return _decode_compressed(message.map().get(b"Buf"))
    if kind != PUSH_PULL:
        raise ValueError(f"has the unknown kind {kind}")
    header = message.map()
    count, size = header.get(b"Nodes"), header.get(b"UserStateLen")
    if not (isinstance(count, int) and isinstance(size, int) and 0 <= count <= MAX_NODES and size >= 0):
        raise ValueError("has no count of members, or no size of its state")
    return GossipState(tuple(_parse_member(message.map()) for _ in range(count)), message.read_bytes(size))


def _decode_compressed(buffer: object) -> GossipState:
    """Decompress and parse the LZW payload of a push/pull message."""
    if not isinstance(buffer, bytes):
        raise ValueError("has no compressed part")
    inner = decompress(buffer)
    if not inner or inner[0] != PUSH_PULL:
        raise ValueError("is of another kind")
    try:
        return decode_push_pull(inner)
    except Truncated:
        raise ValueError("breaks off") from None


def _parse_member(fields: dict[bytes, object]) -> GossipMember:
    name, address, port = fields.get(b"Name"), fields.get(b"Addr"), fields.get(b"Port")
    incarnation, state = fields.get(b"Incarnation"), fields.get(b"State")
    meta, versions = fields.get(b"Meta") or b"", fields.get(b"Vsn") or b""
    if not (isinstance(name, bytes) and isinstance(address, bytes) and len(address) in (4, 16)):
        raise ValueError("has a member without name or address")
    if not (isinstance(port, int) and isinstance(incarnation, int) and isinstance(state, int)):
        raise ValueError("has a member without port, incarnation or state")
    if not (0 <= incarnation <= MAX_INCARNATION and 0 <= port < 1 << 16 and 0 <= state < 1 << 8):
        raise ValueError("has a member whose port, incarnation or state is out of range")
    if not (isinstance(meta, bytes) and isinstance(versions, bytes)):
        raise ValueError("has a member with odd data")
    # An IPv4 address may come in its 16-byte form; its last four bytes are the address.
    return GossipMember(
        name.decode(errors="replace"), IPv4Address(address[-4:]), port, incarnation, state, meta, versions
    )
