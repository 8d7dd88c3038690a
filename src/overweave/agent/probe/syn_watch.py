"""Reports which probes of `syn_probe` arrive in network namespaces. One process serves all of a host.

Input: ``end``. Output: ``watching PATH`` for those that exist, ``ready``, ``saw PATH NUMBER FROM``, ``bye``.
"""

from __future__ import annotations

import contextlib
import socket
from functools import partial

from overweave.agent.linux.capture import read_big_endian
from overweave.agent.linux.namespaces import enter_namespace
from overweave.agent.linux.sockets import read_payloads_with_senders
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

from .syn import open_syn_watcher


def main(token: str, first_number: str, *paths: str) -> None:
    """Print which SYN probes arrive in the network namespaces at ``paths``. The probes' sequence numbers
    start at ``first_number``."""
    loop = EventLoop()
    watched: list[tuple[str, socket.socket]] = []

    def report_arrived_syns(path: str, sock: socket.socket) -> None:
        for header, source, _ in read_payloads_with_senders(sock):
            report(token, "saw", path, read_big_endian(header, 4, 4), source)

    def flush_and_say_bye(*_: str) -> None:
        """Print the SYNs that are still unread, then the closing line ``bye``."""
        for path, sock in watched:
            report_arrived_syns(path, sock)
        report(token, "bye")

    for path in paths:
        with contextlib.suppress(OSError), enter_namespace(path):
            watched.append((path, open_syn_watcher(socket.AF_INET, int(first_number))))
            report(token, "watching", path)
            # Last, because a kernel may lack IPv6.
            watched.append((path, open_syn_watcher(socket.AF_INET6, int(first_number))))
    for path, sock in watched:
        loop.on_readable(sock, partial(report_arrived_syns, path, sock))
    loop.on_line(flush_and_say_bye)
    report(token, "ready")
    loop.run()
