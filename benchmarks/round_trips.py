"""Counts the round trips that a command waits for, one after the other, on all its ssh connections
together."""

from __future__ import annotations

import contextlib
import selectors
import socket
import threading
from collections.abc import Iterator

MAX_ROUND_TRIPS = 22
"""Of `up` with nothing to do."""
QUIET_SECONDS = 0.6
"""A host that takes longer for an answer adds a round, so a busy machine counts too many, and never too
few."""


class Lockstep:
    """A relay that holds back all that the hosts send, until nobody has anything more to say. Each release
    to which the command replies is one of its ``rounds``."""

    def __init__(self) -> None:
        self.rounds = 0
        self._server = socket.create_server(("127.0.0.1", 0))
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._server, selectors.EVENT_READ)
        self._held: dict[socket.socket, bytearray] = {}
        self._sockets = [self._server]
        self._has_released = False

    @property
    def ssh_config(self) -> str:
        """The text of an ssh configuration that leads all connections through the relay."""
        port = self._server.getsockname()[1]
        script = f"exec 3<>/dev/tcp/127.0.0.1/{port}; echo %h %p >&3; cat <&3 & exec cat >&3"
        return f"Host *\n  ProxyCommand bash -c '{script}'\n"

    def serve(self, stop: threading.Event) -> None:
        while not stop.is_set():
            if not (events := self._selector.select(QUIET_SECONDS)):
                self._release()
            for key, _ in events:
                if key.fileobj is self._server:
                    self._accept()
                else:
                    self._receive(*key.data)
        for end in self._sockets:
            end.close()

    def _accept(self) -> None:
        client, _ = self._server.accept()
        with client.makefile("rb", buffering=0) as file:
            address, port = file.readline().decode().split()
        host = socket.create_connection((address, int(port)))
        self._sockets += (client, host)
        self._selector.register(client, selectors.EVENT_READ, (client, host, False))
        self._selector.register(host, selectors.EVENT_READ, (host, client, True))

    def _receive(self, source: socket.socket, target: socket.socket, is_from_host: bool) -> None:
        data = b""
        with contextlib.suppress(OSError):
            data = source.recv(1 << 16)
            if is_from_host:
                self._held.setdefault(target, bytearray()).extend(data)
            elif data:
                self.rounds += self._has_released
                self._has_released = False
                target.sendall(data)
        if not data:
            self._selector.unregister(source)

    def _release(self) -> None:
        for client, data in self._held.items():
            with contextlib.suppress(OSError):
                client.sendall(data)
        self._has_released |= any(self._held.values())
        self._held.clear()


@contextlib.contextmanager
def run_lockstep() -> Iterator[Lockstep]:
    relay, stop = Lockstep(), threading.Event()
    (thread := threading.Thread(target=relay.serve, args=(stop,))).start()
    try:
        yield relay
    finally:
        stop.set()
        thread.join()
