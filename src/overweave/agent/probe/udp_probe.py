"""Sends empty datagrams to a port, or watches for them there.

Output of the sender: ``refused``, ``bye``. Of the watcher: ``ready``, ``arrived``.
"""

from __future__ import annotations

import contextlib
import socket

from overweave.agent.linux.capture import (
    UDP,
    load_header,
    load_payload,
    match_one_of,
    match_target_port,
    open_raw_socket,
)
from overweave.agent.linux.packets import UDP_HEADER
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.protocol import report

TRIES, TIMEOUT_SECONDS = 3, 0.3


def is_refused(address: str, port: int) -> bool:
    """Send empty datagrams to a port, and return whether an ICMP "port unreachable" comes back."""
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.settimeout(TIMEOUT_SECONDS)
        for _ in range(TRIES):
            with contextlib.suppress(OSError):
                try:
                    sock.connect((address, port))
                    sock.send(b"")
                    sock.recv(1)
                except ConnectionRefusedError:
                    return True
                break
    return False


def main(token: str, role: str, peer: str, port: str) -> None:
    """Test a UDP port. With the ``role`` "send", send empty datagrams to the address ``peer`` and report a
    refusal; with "watch", report when one arrives from there."""
    if role == "send":
        if is_refused(peer, int(port)):
            report(token, "refused")
        return report(token, "bye")
    from_peer = load_header(12) + match_one_of(int.from_bytes(socket.inet_aton(peer), "big"))
    empty = load_payload(4, 2) + match_one_of(UDP_HEADER)
    sock = open_raw_socket(socket.AF_INET, UDP, from_peer + match_target_port(int(port)) + empty)
    loop = EventLoop()

    def report_arrival() -> None:
        report(token, "arrived")
        loop.stop()

    loop.on_readable(sock, report_arrival)
    loop.on_line(lambda *_: None)
    report(token, "ready")
    return loop.run()
