"""Accepts connections on loopback, and passes each to the container that has the name at that time."""

from __future__ import annotations

import contextlib
import os
import queue
import socket
import threading
from collections.abc import Callable, Sequence
from typing import NoReturn

from overweave.agent.multiplex import reset
from overweave.core.errors import ConnectionProblem, EngineError, Refused, UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.networks.trace.find_container import Backend
from overweave.networks.trace.port import Port, PortCheck, ask_sockets
from overweave.overlay.session import Session
from overweave.overlay.syn_verdicts import some
from overweave.remote.facts.containers import inspect
from overweave.remote.ssh.host import SshHost

from .relay import Relay
from .target import Target, find, find_first

ADDRESS = "127.0.0.1"
TICK_SECONDS, RETRY_SECONDS = 0.1, 0.5
WAIT_SECONDS = 30
"""How long a new connection waits for a container that restarts."""


@frozen
class Forward:
    """``port`` of ``address`` on this machine leads to ``container_port``. ``replicas`` have the name."""

    address: str
    port: int
    network: str
    host: str
    container: str
    container_port: int
    replicas: int

    def __str__(self) -> str:
        one_of = f", one of {self.replicas} replicas" if self.replicas > 1 else ""
        return f"{self.address}:{self.port} -> {self.container}:{self.container_port} on {self.host}{one_of}"


def listen(port: int) -> socket.socket:
    """0 chooses a free port. Raises `UsageError`."""
    hint = "choose another with --port, or leave that out for a free one"
    if not 0 <= port < 1 << 16:
        raise UsageError(f"--port {port}: this is no port", hint=hint)
    try:
        return socket.create_server((ADDRESS, port), backlog=socket.SOMAXCONN)
    except OSError as e:
        raise UsageError(f"local port {port}: {os.strerror(e.errno or 0)}", hint=hint) from e


class Forwarder:
    """``announce`` gets each container that connections lead to from then on, and ``warn`` each problem."""

    def __init__(
        self,
        session: Session,
        listener: socket.socket,
        announce: Callable[[Forward], None],
        warn: Callable[[str], None],
    ) -> None:
        self._session, self._listener, self._announce, self._warn = session, listener, announce, warn
        self._waiting: queue.SimpleQueue[tuple[socket.socket, float]] = queue.SimpleQueue()
        self._problem = ""

    def run(self, wanted: Target) -> NoReturn:
        """Until Ctrl-C. Raises `UsageError` and `Refused` at the start, and `ConnectionProblem` later."""
        target, backends = find_first(self._session, wanted)
        relay = self._start(backends, target.port, must_listen=True)
        self._listener.settimeout(TICK_SECONDS)
        next_search = 0.0
        while True:
            self._accept()
            if relay.link.ended and not relay.gone:
                # The agent has ended before its container, probably with the ssh connection.
                relay.gone = True
                relay = self._search(target, relay)
            elif relay.gone:
                self._report(f"{relay.container.name} has stopped; new connections wait for {target.word}")
                # Only on demand: an idle forward must not keep asking all engines.
                if not self._waiting.empty() and self._session.clock.monotonic() >= next_search:
                    relay = self._search(target, relay)
                    next_search = self._session.clock.monotonic() + RETRY_SECONDS
            self._dispatch(relay, target)

    def _accept(self) -> None:
        try:
            sock, _ = self._listener.accept()
        except (TimeoutError, ConnectionError):
            return
        except OSError as e:
            self._report(f"no more connections for now: {e.strerror}; see `ulimit -n`")
            self._session.clock.pause(TICK_SECONDS)
            return
        self._waiting.put((sock, self._session.clock.monotonic() + WAIT_SECONDS))

    def _dispatch(self, relay: Relay, target: Target) -> None:
        for _ in range(self._waiting.qsize()):
            sock, deadline = self._waiting.get()
            if relay.usable:
                threading.Thread(
                    target=self._carry, args=(relay, target, sock, deadline), daemon=True
                ).start()
            elif self._session.clock.monotonic() < deadline:
                self._waiting.put((sock, deadline))
            else:
                reset(sock)
                lost = [name for name, host in self._session.hosts.items() if not _is_connected(host)]
                maybe = f"; ssh to {some(lost)} is gone, so run this again if it is there" if lost else ""
                self._warn(f"dropped a connection: {target.word} was not back within {WAIT_SECONDS} s{maybe}")

    def _carry(self, relay: Relay, target: Target, sock: socket.socket, deadline: float) -> None:
        channel = relay.link.open()
        refusal = channel.refusal()
        if refusal is None:
            self._problem = ""
            channel.carry(sock)
        elif relay.usable:
            self._report(f"port {target.port} of {relay.container.name}: {one_line(refusal, 100)}")
            reset(sock)
        else:
            self._waiting.put((sock, deadline))

    def _search(self, target: Target, last: Relay) -> Relay:
        """``last`` while there is no such container. Raises `ConnectionProblem` if its host is lost."""
        # The container may stop again at any moment.
        with contextlib.suppress(EngineError, Refused):
            if backends := find(self._session, target):
                return self._start(backends, target.port)
        self._session.hosts[last.container.host].check()
        return last

    def _start(self, backends: Sequence[Backend], port: int, *, must_listen: bool = False) -> Relay:
        backend, host = backends[0], self._session.hosts[backends[0].host]
        container = inspect(host.engine, backend.host, backend.container)
        if must_listen:
            check = ask_sockets(self._session, container, PortCheck(Port(port), backend.address))
            if not check.bound:
                others = some([str(other) for other in check.other_ports])
                raise Refused(
                    f"nothing listens at TCP port {port} of {container.name}",
                    host=backend.host,
                    hint=f"it listens at {others}" if others else f"see `docker logs {container.name}` there",
                )
        relay = Relay(host, container, backend.address, port)
        self._problem, local = "", self._listener.getsockname()[1]
        self._announce(
            Forward(ADDRESS, local, backend.network, backend.host, container.name, port, len(backends))
        )
        return relay

    def _report(self, problem: str) -> None:
        """Once, however many connections have it in a row."""
        if problem != self._problem:
            self._problem = problem
            self._warn(problem)


def _is_connected(host: SshHost) -> bool:
    try:
        host.check()
    except ConnectionProblem:
        return False
    return True
