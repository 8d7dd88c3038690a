"""The names of a routed network's containers, and the answers to DNS questions about them.

Only single labels and names below the network's own are served, so no container takes over a public name.
"""

from __future__ import annotations

import json
import os
import re
import struct
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import TYPE_CHECKING, NamedTuple

from .records import parse

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

A, PTR, AAAA, OPT, CLASS_IN = 1, 12, 28, 41, 1
HEADER, TTL = 12, 1
ANSWER, TRUNCATED, NO_SUCH_NAME = 0x8480, 0x0200, 3
"""Flags. An answer is authoritative, and says that recursion is available: some clients want both."""
PLAIN_BYTES, UDP_BYTES, TCP_BYTES = 512, 1232, 0xFFFF
LONGEST_NAME = 128
"""Bytes of a name in a question, without its last zero: two labels of full length."""
MOST_CONTAINERS, MOST_NAMES = 20_000, 100
"""Of one host, and of one container."""
NAME = re.compile(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")


class Container(NamedTuple):
    """The first of its ``names`` is its own. ``terms`` are for the selectors of a policy. Only its own host
    knows its ``port`` of the bridge, and what it has ``published``: protocol, address ("" for all), port, and
    the port inside."""

    addresses: tuple[str, ...]
    names: tuple[str, ...]
    terms: tuple[str, ...] = ()
    port: str = ""
    published: tuple[tuple[str, str, int, int], ...] = ()


def usable(names: Iterable[str]) -> tuple[str, ...]:
    """Aliases may be any text."""
    lower = dict.fromkeys(name.lower() for name in names if len(name) < LONGEST_NAME)
    return tuple(name for name in lower if NAME.fullmatch(name) and name != "localhost")[:MOST_NAMES]


def announcement(containers: Iterable[Container], terms: frozenset[str]) -> bytes:
    """With only the ``terms`` that the policy has: labels may be many, and secret."""
    listed = [
        (one.addresses, one.names, *(term for term in one.terms if term in terms)) for one in containers
    ]
    return json.dumps(listed, separators=(",", ":")).encode()


def parse_containers(body: bytes, slices: Sequence[IPv4Network | IPv6Network]) -> list[Container]:
    """What a host announces. Raises `ValueError`, also for an address outside of its ``slices``."""
    try:
        listed = parse(body)
        if not isinstance(listed, list) or len(listed) > MOST_CONTAINERS:
            raise ValueError(f"it is no list of at most {MOST_CONTAINERS} containers")
        containers = [
            Container(tuple(map(str, addresses)), usable(names), tuple(map(str, terms)))
            for addresses, names, *terms in listed
        ]
    except (TypeError, AttributeError) as e:
        raise ValueError("it is no list of containers") from e
    for text in (text for container in containers for text in container.addresses):
        # Packet filters get this text, and Python takes any for the zone of an address.
        address = ip_address(text.replace("%", "?"))
        if str(address) != text or not any(address in own for own in slices):
            raise ValueError(f"{address} is not in its slice")
    return containers


def wire(name: str) -> bytes:
    """As in a question, without the last zero."""
    return b"".join(bytes([len(label)]) + label for label in name.lower().encode().split(b"."))


def records_of(containers: Iterable[Container], network: str) -> dict[bytes, list[tuple[int, bytes]]]:
    """The type and the data of each record, by its name."""
    records: dict[bytes, list[tuple[int, bytes]]] = {}
    for container in containers:
        full = [wire(f"{name}.{network}") for name in container.names]
        names = (*full, *(wire(name) for name in container.names if "." not in name))
        for address in map(ip_address, container.addresses):
            record = (A if address.version == 4 else AAAA, address.packed)
            for name in (name for name in names if len(name) <= LONGEST_NAME):
                records.setdefault(name, []).append(record)
            if full:
                records[wire(address.reverse_pointer)] = [(PTR, full[0] + b"\0")]
    return records


class Question(NamedTuple):
    """``head`` is the message up to the end of the question. ``room``: bytes of a UDP answer."""

    head: bytes
    name: bytes
    kind: int
    room: int


def parse_question(message: bytes) -> Question | None:
    """None for anything but a query with one question."""
    if len(message) < HEADER or message[2] & 0xF8 or message[4:6] != b"\0\1":
        return None
    at = HEADER
    while at < min(len(message), HEADER + 255) and 0 < message[at] < 64:
        at += 1 + message[at]
    end = at + 5
    if end > len(message) or message[at] or message[at + 3 : end] != struct.pack("!H", CLASS_IN):
        return None
    has_option = message[end : end + 3] == struct.pack("!BH", 0, OPT)
    room = int.from_bytes(message[end + 3 : end + 5], "big") if has_option else 0
    kind = int.from_bytes(message[at + 1 : at + 3], "big")
    return Question(message[:end], message[HEADER:at].lower(), kind, min(max(room, PLAIN_BYTES), UDP_BYTES))


def answer(question: Question, records: Sequence[tuple[int, bytes]], room: int) -> bytes:
    """``records`` are all that the name has. Those of replicas begin at a random one."""
    data = [data for kind, data in records if kind == question.kind]
    first = int.from_bytes(os.urandom(2), "big") % len(data) if data else 0
    body, count = question.head[HEADER:], 0
    for one in data[first:] + data[:first]:
        record = struct.pack("!HHHIH", 0xC000 | HEADER, question.kind, CLASS_IN, TTL, len(one)) + one
        if HEADER + len(body) + len(record) > room:
            break
        body, count = body + record, count + 1
    flags = ANSWER | (question.head[2] & 1) << 8 | (0 if records else NO_SUCH_NAME)
    return (
        question.head[:2] + struct.pack("!5H", flags | TRUNCATED * (count < len(data)), 1, count, 0, 0) + body
    )
