"""Builds and sends TCP SYNs, matches their answers, and watches them arrive."""

from __future__ import annotations

import socket
import struct

from overweave.agent.linux.capture import (
    TCP,
    apply_mask,
    load_payload,
    match_one_of,
    open_raw_socket,
    read_big_endian,
)
from overweave.agent.linux.packets import compute_checksum
from overweave.agent.linux.sockets import get_address_family, read_payloads_with_senders

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import ExitStack

SYN, RST, ACK = 2, 4, 16
OPEN, CLOSED = "open", "closed"
RUN_ID_MASK = 0xFFF00000
"""The numbers of all probes of a run have these bits in common."""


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


def open_syn_watcher(family: int, run: int) -> socket.socket:
    """Open a socket that captures the SYN probes that pass this namespace's firewall and have the id ``run``
    in their sequence number. Raises `OSError`."""
    syn_filter = (
        load_payload(13, 1)
        + match_one_of(SYN)
        + load_payload(4)
        + apply_mask(RUN_ID_MASK)
        + match_one_of(run)
    )
    return open_raw_socket(family, TCP, syn_filter)


def reserve_source_port(sockets: ExitStack, family: int, address: str = "") -> int:
    """Bind and return a free TCP port, held until ``sockets`` closes, so that a probe from it disturbs no
    real connection."""
    holder = sockets.enter_context(socket.socket(family))
    holder.bind((address, 0))
    return int(holder.getsockname()[1])


class SynSocket:
    """Sends SYNs through a raw TCP socket, and matches the answers to them.

    - ``on_answer``: called with the number of the answered probe, and `OPEN` or `CLOSED`.
    - ``match_by_sequence``: whether to match an answer by the sequence number that it acknowledges, which NAT
      does not change. Otherwise it is matched by its sender and ports.
    - ``ttl``: the TTL of the answer that is being reported.
    """

    def __init__(
        self, raw: socket.socket, on_answer: Callable[[int, str], object], *, match_by_sequence: bool = False
    ) -> None:
        self._raw, self._on_answer, self._match_by_sequence = raw, on_answer, match_by_sequence
        self._numbers: dict[int | tuple[str, int, int], int] = {}
        self.ttl = 0

    def prepare_probe(
        self, number: int, source: tuple[str, int], target: tuple[str, int], sequence: int, size: int = 0
    ) -> Callable[[], object]:
        """Register a SYN probe, and return the function that sends it, padded to ``size`` bytes. Its
        answer is reported to ``on_answer`` under ``number``."""
        self._numbers[sequence if self._match_by_sequence else (*target, source[1])] = number
        return lambda: self._raw.sendto(
            build_syn_segment(source, target, sequence, size), socket.MSG_DONTWAIT, (target[0], 0)
        )

    def read_answers(self) -> None:
        """Match each waiting SYN-ACK or reset to its probe, and tell ``on_answer`` that the port is open or
        closed."""
        for header, sender, ttl in read_payloads_with_senders(self._raw):
            self.ttl = ttl
            ends = sender, read_big_endian(header, 0, 2), read_big_endian(header, 2, 2)
            number = self._numbers.get(read_big_endian(header, 8, 4) - 1 if self._match_by_sequence else ends)
            # A bare ACK is of an old connection with these ports. The kernel resets that for the next try.
            if number is not None and (flags := read_big_endian(header, 13, 1)) & (SYN | RST):
                self._on_answer(number, OPEN if flags & SYN else CLOSED)
