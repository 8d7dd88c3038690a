"""The host's part of `fab forward`. It runs in a container's network namespace, and listens nowhere."""

from __future__ import annotations

import os
import resource
import signal
import socket
import threading
import time

from overweave.agent.linux.sockets import get_address_family
from overweave.agent.runtime.protocol import report

from .multiplex import GONE, OPEN, OPENED, PING, RESET, Channel, MultiplexLink, set_reset_on_close

IDLE_SECONDS = 300
"""The program ends if no ping arrives for this long. sshd may take hours to notice that a laptop is gone."""
CONNECT_SECONDS, WATCH_SECONDS = 10, 0.5
IP_BIND_ADDRESS_NO_PORT = 24


def connect_to_local_port(addresses: tuple[str, ...], port: int) -> socket.socket:
    """Connect to the first of the namespace's own addresses that accepts. If none does, raise the first
    `OSError`."""
    errors = []
    for address in addresses:
        try:
            with socket.socket(get_address_family(address)) as sock:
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


class ContainerPortRelay:
    """Relays the connections that are multiplexed on standard input and output to one port of a container."""

    def __init__(self, pid: str, port: int, addresses: tuple[str, ...]) -> None:
        self._pid, self._port, self._addresses = pid, port, addresses
        self.link = MultiplexLink(lambda size: os.read(0, size), _write_to_stdout)

    def on_frame(self, kind: int, number: int) -> None:
        """Handle a control frame: `PING` restarts the idle timer, and `OPEN` connects a new channel with
        this ``number`` to the container's port."""
        if kind == PING:
            signal.alarm(IDLE_SECONDS)
        elif kind == OPEN:
            threading.Thread(target=self._serve_channel, args=(self.link.add(number),), daemon=True).start()

    def exit_when_container_ends(self) -> None:
        """Exit once the container and its last connection have ended, because this process keeps the
        namespace alive."""
        while self._is_container_running():
            time.sleep(WATCH_SECONDS)
        self.link.send(GONE)
        while self.link.channels:
            time.sleep(WATCH_SECONDS)
        os._exit(0)

    def _is_container_running(self) -> bool:
        try:
            return os.path.samefile(f"/proc/{self._pid}/ns/net", "/proc/self/ns/net")
        except OSError:
            return False

    def _serve_channel(self, channel: Channel) -> None:
        """Connect to the container's port and relay one forwarded connection, or tell the other end why that
        failed."""
        try:
            sock = connect_to_local_port(self._addresses, self._port)
        except OSError as e:
            if not self._is_container_running():
                self.link.send(GONE)
            channel.send(RESET, str(e.strerror or e).encode())
            channel.forget()
        else:
            # From here on, a server must not take the end of this process for that of its client.
            set_reset_on_close(sock, True)
            channel.send(OPENED)
            channel.relay_socket(sock)


def _write_to_stdout(data: bytes) -> None:
    while data:
        data = data[os.write(1, data) :]


def main(token: str, pid: str, port: str, *addresses: str) -> None:
    """Relay the connections multiplexed on stdin and stdout to a port of the container whose process is
    ``pid``."""
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    relay = ContainerPortRelay(pid, int(port), addresses)
    report(token, "ready")
    threading.Thread(target=relay.exit_when_container_ends, daemon=True).start()
    relay.link.run(relay.on_frame)
