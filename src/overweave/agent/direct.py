"""Tries direct routes: sends packets between addresses of a routed network to the peers' own addresses.

Input: ``send SOURCE TARGET NEXT-HOP``, ``end``. Output: ``ready``, ``failed WHY``, ``came SOURCE``, ``bye``.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from functools import partial

from .capture import DIRECTION, SNAP_BYTES, UDP, Packet, ip, load, load_payload, one_of, packet_socket
from .loop import Loop
from .protocol import report
from .routed_config import MARK
from .sockets import error_name, received

DELAYS, LAST_SECONDS, DISCARD = (0, 0.05, 0.1), 0.3, 9


def datagram(source: str, target: str, data: bytes) -> bytes:
    """The kernel fills in the length and the checksum. A TTL of 1 ends it at the peer."""
    ends = socket.inet_aton(source) + socket.inet_aton(target)
    return struct.pack("!B7xBB2x8s4H", 0x45, 1, UDP, ends, DISCARD, DISCARD, 8 + len(data), 0) + data


def main(token: str) -> None:
    arrives = load(DIRECTION) + one_of(socket.PACKET_HOST) + ip(4, UDP)
    try:
        watched = packet_socket(arrives + load_payload(8) + one_of(int(token[:8], 16)))
        sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
    except OSError as e:
        return report(token, "failed", error_name(e))
    loop = Loop()

    def send(source: str, target: str, next_hop: str) -> None:
        with contextlib.suppress(OSError):
            sender.sendto(datagram(source, target, bytes.fromhex(token)), (next_hop, 0))

    def end() -> None:
        for source in {Packet(data).source for data, _ in received(watched, SNAP_BYTES)}:
            report(token, "came", source)
        report(token, "bye")

    def obey(command: str, *words: str) -> None:
        if command == "end":
            return loop.after(LAST_SECONDS, end)
        for delay in DELAYS:
            loop.after(delay, partial(send, *words))
        return None

    loop.on_line(obey)
    report(token, "ready")
    return loop.run()
