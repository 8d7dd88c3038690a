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

from overweave.agent.linux.capture import (
    TCP,
    apply_mask,
    load_payload,
    match_one_of,
    open_raw_socket,
    read_big_endian,
)
from overweave.agent.linux.packets import compute_checksum
from overweave.agent.linux.sockets import get_address_family, read_pending_payloads
from overweave.agent.runtime.protocol import report

from .dns import resolve_all

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

SYN, RST, ACK = 2, 4, 16
OPEN, CLOSED = "open", "closed"
TRIES, WAIT_SECONDS = 3, 0.8
MAX_PARALLEL_PROBES = 200
"""Each probe holds a port, and a process may have only 1024 files."""


def build_syn_segment(
    source: tuple[str, int], target: tuple[str, int], sequence: int, size: int = 0
) -> bytes:
    """Build a TCP SYN with an MSS of 1200, padded with zeros to ``size`` bytes. A kernel discards the data of
    a SYN."""
    header = struct.pack("!HHIIBBH4xBBH", source[1], target[1], sequence, 0, 6 << 4, SYN, 8192, 2, 4, 1200)
    addresses = b"".join(
        socket.inet_pton(get_address_family(address), address) for address, _ in (source, target)
    )
    # The pseudo-headers of IPv4 and IPv6 differ only in zeros and in order, which the sum ignores.
    total = compute_checksum(addresses + struct.pack("!HH", TCP, max(size, len(header))) + header)
    return (header[:16] + struct.pack("!H", total) + header[18:]).ljust(size, b"\0")


def send_syn_probes(family: int, targets: dict[int, tuple[str, int]]) -> Iterator[tuple[int, str, str]]:
    """Probe addresses and ports at once. Yields the number, the answer and the source address of each probe
    that is answered. Raises `OSError` without sockets."""
    answer_filter = load_payload(13, 1) + apply_mask(SYN | RST | ACK) + match_one_of(SYN | ACK, RST | ACK)
    with contextlib.ExitStack() as stack:
        raw = stack.enter_context(open_raw_socket(family, TCP, answer_filter))
        sources: dict[int, tuple[str, int]] = {}
        for number, target in targets.items():
            if address := _find_source_address(target):
                # A bound port belongs to no real connection, which the probe would disturb.
                port_holder = stack.enter_context(socket.socket(family))
                port_holder.bind((address, 0))
                sources[number] = address, port_holder.getsockname()[1]
        for _ in range(TRIES):
            for number, source in sources.items():
                with contextlib.suppress(OSError):
                    packet = build_syn_segment(source, targets[number], number)
                    raw.sendto(packet, socket.MSG_DONTWAIT, (targets[number][0], 0))
            deadline = time.monotonic() + WAIT_SECONDS
            while sources and (remaining_seconds := deadline - time.monotonic()) > 0:
                select.select([raw], [], [], remaining_seconds)
                for header in read_pending_payloads(raw):
                    number = read_big_endian(header, 8, 4) - 1
                    if number in sources:
                        yield number, OPEN if header[13] & SYN else CLOSED, sources.pop(number)[0]


def _find_source_address(target: tuple[str, int]) -> str:
    """Return the source address of the route to a target, or "" if there is no route."""
    with socket.socket(get_address_family(target[0]), socket.SOCK_DGRAM) as sock:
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
                by_family.setdefault(get_address_family(address), []).append(
                    (int(number), (address, int(port)))
                )
        else:
            return None
        for family, targets in by_family.items():
            for first in range(0, len(targets), MAX_PARALLEL_PROBES):
                for answer in send_syn_probes(family, dict(targets[first : first + MAX_PARALLEL_PROBES])):
                    report(token, "answer", *answer)
    except OSError as e:
        return report(token, "failed", f"no socket: {e.strerror}")
    return report(token, "bye")
