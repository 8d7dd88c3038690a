"""Sends empty datagrams to a port, or watches for them there.

Output of the sender: ``refused``, ``bye``. Of the watcher: ``ready``, ``arrived``.
"""

from __future__ import annotations

import contextlib
import socket

from .capture import UDP, load, load_payload, one_of, raw_socket, to_port
from .loop import Loop
from .packets import UDP_HEADER
from .protocol import report

TRIES, SECONDS = 3, 0.3


def is_refused(address: str, port: int) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.settimeout(SECONDS)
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
    """``role`` is ``send`` or ``watch``, and ``peer`` the address of the other end."""
    if role == "send":
        if is_refused(peer, int(port)):
            report(token, "refused")
        return report(token, "bye")
    from_peer = load(12) + one_of(int.from_bytes(socket.inet_aton(peer), "big"))
    empty = load_payload(4, 2) + one_of(UDP_HEADER)
    sock = raw_socket(socket.AF_INET, UDP, from_peer + to_port(int(port)) + empty)
    loop = Loop()

    def arrived() -> None:
        report(token, "arrived")
        loop.stop()

    loop.on_readable(sock, arrived)
    loop.on_line(lambda *_: None)
    report(token, "ready")
    return loop.run()
