"""Reports which probes of `syn_probe` arrive in network namespaces. One process serves all of a host.

Input: ``end``. Output: ``watching PATH`` for those that exist, ``ready``, ``saw PATH NUMBER FROM``, ``bye``.
"""

from __future__ import annotations

import contextlib
import socket
from functools import partial

from .capture import TCP, load_payload, mask, number_at, one_of, raw_socket
from .loop import Loop
from .namespaces import inside
from .packets import ip_payload
from .protocol import report
from .sockets import received
from .syn_probe import SYN

RUN_BITS = 0xFFF00000
"""The numbers of all probes of a run have these bits in common."""


def main(token: str, first_number: str, *paths: str) -> None:
    ours = load_payload(13, 1) + one_of(SYN) + load_payload(4) + mask(RUN_BITS) + one_of(int(first_number))
    loop = Loop()
    watched: list[tuple[str, socket.socket]] = []

    def receive(path: str, sock: socket.socket) -> None:
        for packet, (source, *_) in received(sock):
            header = ip_payload(packet) if sock.family == socket.AF_INET else packet
            report(token, "saw", path, number_at(header, 4, 4), source)

    def end(*_: str) -> None:
        for path, sock in watched:
            receive(path, sock)
        report(token, "bye")

    for path in paths:
        with contextlib.suppress(OSError), inside(path):
            watched.append((path, raw_socket(socket.AF_INET, TCP, ours)))
            report(token, "watching", path)
            # Last, because a kernel may lack IPv6.
            watched.append((path, raw_socket(socket.AF_INET6, TCP, ours)))
    for path, sock in watched:
        loop.on_readable(sock, partial(receive, path, sock))
    loop.on_line(end)
    report(token, "ready")
    loop.run()
