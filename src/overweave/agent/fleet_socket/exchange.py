"""The monitor's part: publishes its host's containers, and feeds the local server with those of all hosts.

A monitor subscribes to the others only while its host has a *caller*, a container with the socket, and only
for the callers' networks. It uses the monitors' port and key, and the signed stream of the routed agents:

    subscriber   subscribe NONCE MAC
    publisher    CHALLENGE
    subscriber   the networks, signed, every second
    publisher    the messages of `shared_containers`, signed
"""

from __future__ import annotations

import contextlib
import errno
import hmac
import json
import os
import socket
import threading
import time
from collections import deque
from functools import partial
from typing import TYPE_CHECKING

from overweave.agent.linux.sockets import get_address_family
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.records import Host
from overweave.agent.model.shared_containers import (
    BEAT,
    DROP,
    FEED_SOCKET,
    HOSTS,
    PROGRAM,
    SET,
    WHOLE,
    SharedContainer,
    spans_hosts,
)
from overweave.agent.runtime.fleet_keys import KeyFiles
from overweave.agent.runtime.loop import EventLoop
from overweave.agent.runtime.signed_stream import HOST_ALIVE_ERRNOS, KEEP_LIST_SECONDS, NONCE_BYTES

from .follower import EngineFollower
from .link import Link

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    Containers = Mapping[str, SharedContainer]

TICK_SECONDS, SILENT_SECONDS = 1, 6
MAX_SUBSCRIBERS = 256


def build_subscription(key: bytes, nonce: bytes) -> bytes:
    return b"subscribe %s %s\n" % (nonce, hmac.digest(key, b"subscribe\0" + nonce, "sha256").hex().encode())


def list_changes(old: Containers, new: Containers) -> Iterator[tuple[str, object]]:
    """Yield the messages that lead from one list to the other. A proxy may list between any two, so a
    successor appears before its predecessor is withdrawn."""
    yield from ((DROP, key) for key in old if key not in new)
    changed = (container for key, container in new.items() if old.get(key) != container)
    yield from ((SET, container) for container in sorted(changed, key=lambda found: found.is_stopping))


class Subscriber(Link):
    """The publisher's end."""

    def __init__(self, exchange: ContainerExchange, sock: socket.socket, key: bytes, nonce: bytes) -> None:
        super().__init__(exchange.loop, sock)
        self.key, self._exchange = key, exchange
        self._wanted: set[str] | None = None
        self._sent: tuple[set[str] | None, Containers] = None, {}
        self.send(challenge := os.urandom(NONCE_BYTES))
        self.begin_signing(exchange.settings.host, challenge, nonce, publishes=True)

    def receive(self, chunk: bytes) -> None:
        for networks in self.read_signed(chunk):
            self._wanted = set(filter(spans_hosts, map(str, networks)))
            self.send_signed(BEAT)
            if self._wanted != self._sent[0]:
                self.publish()

    def publish(self) -> None:
        if self._wanted is None or self._exchange.containers is None:
            return
        limited = (container.limit_to(self._wanted) for container in self._exchange.containers.values())
        visible = {container.id: container for container in limited if container}
        for message in list_changes(self._sent[1], visible):
            self.send_signed(*message)
        if self._wanted != self._sent[0]:
            self.send_signed(WHOLE, list(self._wanted), list(visible))
        self._sent = self._wanted, visible


class Subscription(Link):
    """The subscriber's end."""

    def __init__(self, exchange: ContainerExchange, host: Host, port: int, key: bytes) -> None:
        super().__init__(exchange.loop, sock := socket.socket(get_address_family(host.inner_address)))
        self.key, self._exchange, self._host, self.has_answered = key, exchange, host.name, False
        self._challenge, self._nonce = b"", os.urandom(NONCE_BYTES).hex().encode()
        if (status := sock.connect_ex((host.inner_address, port))) not in (0, errno.EINPROGRESS):
            self.close(status)
        self.send(build_subscription(key, self._nonce))

    def receive(self, chunk: bytes) -> None:
        if missing := NONCE_BYTES - len(self._challenge):
            self._challenge, chunk = self._challenge + chunk[:missing], chunk[missing:]
            self.begin_signing(self._host, self._challenge, self._nonce, publishes=False)
            self.ask()
        for kind, *values in self.read_signed(chunk):
            self.has_answered = True
            if kind in (SET, DROP, WHOLE):
                self._exchange.feed(self._host, kind, *values)

    def ask(self) -> None:
        if len(self._challenge) == NONCE_BYTES:
            self.send_signed(*self._exchange.networks)


class ContainerExchange:
    """Does nothing on a host without the fleet socket. Other threads may set ``settings`` and call
    `take_over`."""

    def __init__(self, settings: ProbeSettings, port: int, keys: KeyFiles) -> None:
        self.settings, self._port, self._keys, self.loop = settings, port, keys, EventLoop()
        self.containers: Containers | None = None
        self.networks: set[str] = set()
        self._follower: threading.Thread | None = None
        self._server: Link | None = None
        self._subscribers: list[Subscriber] = []
        self._subscriptions: dict[Host, Subscription] = {}
        self._last_heard: dict[Host, float] = {}
        self._calls: deque[Callable[[], None]] = deque()

    def run(self) -> None:
        self._woken, self._waker = socket.socketpair()
        self.loop.on_readable(self._woken, self._run_calls)
        self._tick()
        self.loop.run()

    def take_over(self, sock: socket.socket, request: bytes) -> bool:
        """Serve a connection to the monitor's port if it is a subscription, and return whether it is."""
        nonce = request[10 : 10 + 2 * NONCE_BYTES]
        for key in self._keys.read() if request.startswith(b"subscribe ") and self._follower else ():
            if hmac.compare_digest(request, build_subscription(key, nonce)):
                self._call_in_loop(partial(self._add_subscriber, sock.dup(), key, nonce))
                return True
        return False

    def feed(self, *message: object) -> None:
        """Tell the server something about a host, which is "" for this one."""
        if self._server:
            self._server.send(json.dumps(message).encode() + b"\n")

    def _call_in_loop(self, call: Callable[[], None]) -> None:
        self._calls.append(call)
        self._waker.send(b"!")

    def _run_calls(self) -> None:
        for _ in self._woken.recv(4096):
            self._calls.popleft()()

    def _add_subscriber(self, sock: socket.socket, key: bytes, nonce: bytes) -> None:
        if len(self._subscribers) >= MAX_SUBSCRIBERS:
            self._subscribers.pop().close()
        self._subscribers.append(Subscriber(self, sock, key, nonce))

    def _set_containers(self, containers: Containers) -> None:
        for message in list_changes(self.containers or {}, containers):
            self.feed("", *message)
        self.containers, before = containers, self.networks
        self.networks = {key for c in containers.values() for key in c.networks or () if spans_hosts(key)}
        for subscriber in self._subscribers:
            subscriber.publish()
        if self.networks != before or not self._server:
            self._keep_subscriptions()

    def _tick(self) -> None:
        self.loop.call_later(TICK_SECONDS, self._tick)
        if not self._follower and os.path.exists(PROGRAM):
            follower = EngineFollower(lambda found: self._call_in_loop(partial(self._set_containers, found)))
            self._follower = threading.Thread(target=follower.run, daemon=True)
            self._follower.start()
        links = (*self._subscribers, *self._subscriptions.values())
        keys = self._keys.read() if links else ()
        for link in links:
            if time.monotonic() > link.heard + SILENT_SECONDS:
                link.close(errno.ETIMEDOUT)
            elif link.key not in keys:
                link.close()
        self._subscribers = [subscriber for subscriber in self._subscribers if subscriber.errno is None]
        self._keep_subscriptions()

    def _connect_server(self) -> None:
        """Connect to the server, which systemd then starts, and tell it all that this host has."""
        self._server = None
        for host in list(self._subscriptions):
            self._subscriptions.pop(host).close()
        self._last_heard = {}
        if not self.containers or all(container.networks is None for container in self.containers.values()):
            return
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as sock:
            sock.setblocking(False)
            sock.connect(FEED_SOCKET)
            self._server = Link(self.loop, sock.dup())
        for message in (*list_changes({}, self.containers), (WHOLE, None, list(self.containers))):
            self.feed("", *message)

    def _keep_subscriptions(self) -> None:
        if not self._server or self._server.errno is not None:
            self._connect_server()
        if not self._server:
            return
        others = self.settings.other_hosts
        self.feed("", HOSTS, self.settings.host, [host.name for host in others])
        hosts = others if self.networks else ()
        for host in self._subscriptions.keys() - {*hosts}:
            self._subscriptions.pop(host).close()
            if not hosts:
                self.feed(host.name, WHOLE, [], [])
        self._last_heard = {host: self._last_heard.get(host, time.monotonic()) for host in hosts}
        for host in hosts:
            link = self._subscriptions.get(host)
            if link and link.has_answered:
                self._last_heard[host] = link.heard
            if link and link.errno is None:
                link.ask()
                continue
            # A host that refuses the connection is alive, and so are its containers.
            limit = KEEP_LIST_SECONDS if link and link.errno in HOST_ALIVE_ERRNOS else SILENT_SECONDS
            if link and time.monotonic() > self._last_heard[host] + limit:
                self.feed(host.name, WHOLE, None, [])
            self._subscriptions[host] = Subscription(self, host, self._port, self._keys.read()[0])
