"""The host's part of `fab forward`. It runs in a container's network namespace, and listens nowhere."""

from __future__ import annotations

import os
import resource
import signal
import socket
import threading
import time

from .multiplex import GONE, OPEN, OPENED, PING, RESET, Channel, Link, reset_at_close
from .protocol import report
from .sockets import family_of

IDLE_SECONDS = 300
"""It ends if no ping comes for so long. sshd may take hours to notice that a laptop is gone."""
CONNECT_SECONDS, WATCH_SECONDS = 10, 0.5
IP_BIND_ADDRESS_NO_PORT = 24


def connect(addresses: tuple[str, ...], port: int) -> socket.socket:
    """To the first of the namespace's own addresses that accepts. Raises the `OSError` of the first."""
    errors = []
    for address in addresses:
        try:
            with socket.socket(family_of(address)) as sock:
                # Binding fails if the container has lost the address, which may be another one's by now.
                sock.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
                sock.bind((address, 0))
                sock.settimeout(CONNECT_SECONDS)
                sock.connect((address, port))
                sock.settimeout(None)
                return sock.dup()
        except OSError as e:
            errors.append(e)
    raise errors[0]


class Relay:
    def __init__(self, pid: str, port: int, addresses: tuple[str, ...]) -> None:
        self._pid, self._port, self._addresses = pid, port, addresses
        self.link = Link(lambda size: os.read(0, size), _write)

    def on_frame(self, kind: int, number: int) -> None:
        if kind == PING:
            signal.alarm(IDLE_SECONDS)
        elif kind == OPEN:
            threading.Thread(target=self._serve, args=(self.link.add(number),), daemon=True).start()

    def watch(self) -> None:
        """End the program after the container and its last connection, because it keeps the namespace."""
        while self._container_runs():
            time.sleep(WATCH_SECONDS)
        self.link.send(GONE)
        while self.link.channels:
            time.sleep(WATCH_SECONDS)
        os._exit(0)

    def _container_runs(self) -> bool:
        try:
            return os.path.samefile(f"/proc/{self._pid}/ns/net", "/proc/self/ns/net")
        except OSError:
            return False

    def _serve(self, channel: Channel) -> None:
        try:
            sock = connect(self._addresses, self._port)
        except OSError as e:
            if not self._container_runs():
                self.link.send(GONE)
            channel.send(RESET, str(e.strerror or e).encode())
            channel.forget()
        else:
            # From here on, a server must not take the end of this process for that of its client.
            reset_at_close(sock, True)
            channel.send(OPENED)
            channel.carry(sock)


def _write(data: bytes) -> None:
    while data:
        data = data[os.write(1, data) :]


def main(token: str, pid: str, port: str, *addresses: str) -> None:
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    relay = Relay(pid, int(port), addresses)
    report(token, "ready")
    threading.Thread(target=relay.watch, daemon=True).start()
    relay.link.run(relay.on_frame)
