"""Resolves names, and sends SYN probes. The kernel resets each connection when the answer comes, so no
application ever accepts one. A probe is known by its sequence number, which NAT does not change.

Input: ``name NAME`` and ``probe NUMBER ADDRESS PORT``, then ``go``.
Output: ``name NAME ADDRESS...``, ``answer NUMBER open|closed SOURCE``, ``failed WHY``, ``bye``.
"""

from __future__ import annotations

import contextlib
import select
import socket
import struct
import sys
import time

from .capture import TCP, load_payload, mask, number_at, one_of, raw_socket
from .dns import resolve_all
from .packets import checksum
from .protocol import report
from .sockets import family_of, payloads

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

SYN, RST, ACK = 2, 4, 16
OPEN, CLOSED = "open", "closed"
TRIES, SECONDS = 3, 0.8
AT_ONCE = 200
"""Each probe holds a port, and a process may have only 1024 files."""


def syn(source: tuple[str, int], target: tuple[str, int], number: int, size: int = 0) -> bytes:
    """A TCP header with an MSS of 1200, padded with zeros to ``size`` bytes. A kernel discards the data of a
    SYN."""
    header = struct.pack("!HHIIBBH4xBBH", source[1], target[1], number, 0, 6 << 4, SYN, 8192, 2, 4, 1200)
    ends = b"".join(socket.inet_pton(family_of(address), address) for address, _ in (source, target))
    # The pseudo-headers of IPv4 and IPv6 differ only in zeros and in order, which the sum ignores.
    total = checksum(ends + struct.pack("!HH", TCP, max(size, len(header))) + header)
    return (header[:16] + struct.pack("!H", total) + header[18:]).ljust(size, b"\0")


def probe(family: int, targets: dict[int, tuple[str, int]]) -> Iterator[tuple[int, str, str]]:
    """Probe addresses and ports at once. Yields the number, the answer and the source address of each probe
    that is answered. Raises `OSError` without sockets."""
    answers = load_payload(13, 1) + mask(SYN | RST | ACK) + one_of(SYN | ACK, RST | ACK)
    with contextlib.ExitStack() as stack:
        raw = stack.enter_context(raw_socket(family, TCP, answers))
        sources: dict[int, tuple[str, int]] = {}
        for number, target in targets.items():
            if address := _source_for(target):
                # A bound port belongs to no real connection, which the probe would disturb.
                held = stack.enter_context(socket.socket(family))
                held.bind((address, 0))
                sources[number] = address, held.getsockname()[1]
        for _ in range(TRIES):
            for number, source in sources.items():
                with contextlib.suppress(OSError):
                    packet = syn(source, targets[number], number)
                    raw.sendto(packet, socket.MSG_DONTWAIT, (targets[number][0], 0))
            deadline = time.monotonic() + SECONDS
            while sources and (left := deadline - time.monotonic()) > 0:
                select.select([raw], [], [], left)
                for header in payloads(raw):
                    number = number_at(header, 8, 4) - 1
                    if number in sources:
                        yield number, OPEN if header[13] & SYN else CLOSED, sources.pop(number)[0]


def _source_for(target: tuple[str, int]) -> str:
    """The address of the route to a target, "" without a route."""
    with socket.socket(family_of(target[0]), socket.SOCK_DGRAM) as sock:
        return "" if sock.connect_ex(target) else str(sock.getsockname()[0])


def main(token: str) -> None:
    by_family: dict[int, list[tuple[int, tuple[str, int]]]] = {}
    try:
        for command, *words in map(str.split, sys.stdin):
            if command == "go":
                break
            if command == "name":
                report(token, "name", words[0], *resolve_all(words[0]))
            else:
                number, address, port = words
                by_family.setdefault(family_of(address), []).append((int(number), (address, int(port))))
        else:
            return None
        for family, targets in by_family.items():
            for first in range(0, len(targets), AT_ONCE):
                for answer in probe(family, dict(targets[first : first + AT_ONCE])):
                    report(token, "answer", *answer)
    except OSError as e:
        return report(token, "failed", f"no socket: {e.strerror}")
    return report(token, "bye")
