"""Reports which probes of `syn_probe` arrive in network namespaces. One process serves all of a host.

Input: ``end``. Output: ``watching PATH`` for those that exist, ``ready``, ``saw PATH NUMBER FROM``, ``bye``.
"""

from __future__ import annotations

import contextlib
import socket
from functools import partial

from overweave.agent.linux.capture import (
    TCP,
    apply_mask,
    load_payload,
    match_one_of,
    open_raw_socket,
    read_big_endian,
)
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.packets import strip_ipv4_header
from overweave.agent.linux.sockets import read_pending_packets
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

from .syn_probe import SYN

RUN_ID_MASK = 0xFFF00000
"""The numbers of all probes of a run have these bits in common."""


def main(token: str, first_number: str, *paths: str) -> None:
    ours = (
        load_payload(13, 1)
        + match_one_of(SYN)
        + load_payload(4)
        + apply_mask(RUN_ID_MASK)
        + match_one_of(int(first_number))
    )
    loop = EventLoop()
    watched: list[tuple[str, socket.socket]] = []

    def report_arrived_syns(path: str, sock: socket.socket) -> None:
        for packet, (source, *_) in read_pending_packets(sock):
            header = strip_ipv4_header(packet) if sock.family == socket.AF_INET else packet
            report(token, "saw", path, read_big_endian(header, 4, 4), source)

    def flush_and_say_bye(*_: str) -> None:
        for path, sock in watched:
            report_arrived_syns(path, sock)
        report(token, "bye")

    for path in paths:
        with contextlib.suppress(OSError), enter_namespace(path):
            watched.append((path, open_raw_socket(socket.AF_INET, TCP, ours)))
            report(token, "watching", path)
            # Last, because a kernel may lack IPv6.
            watched.append((path, open_raw_socket(socket.AF_INET6, TCP, ours)))
    for path, sock in watched:
        loop.on_readable(sock, partial(report_arrived_syns, path, sock))
    loop.on_line(flush_and_say_bye)
    report(token, "ready")
    loop.run()
