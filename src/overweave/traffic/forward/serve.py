"""Accepts connections on loopback, and passes each to the container that has the name at that time."""

from __future__ import annotations

import contextlib
import os
import queue
import socket
import threading
from collections.abc import Callable, Sequence
from typing import NoReturn

from overweave.agent.tools.multiplex import close_with_reset
from overweave.checks.probing.syn_verdicts import format_sorted_names
from overweave.core.errors import ConnectionProblem, EngineError, Refused, UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.docker.containers import inspect_container
from overweave.remote.ssh.host import SshHost
from overweave.traffic.trace.find_container import Replica
from overweave.traffic.trace.port import Port, PortCheck, gather_listening_sockets

from .relay import Relay
from .target import ForwardTarget, find_replicas, resolve_initial_target

LISTEN_ADDRESS = "127.0.0.1"
TICK_SECONDS, RETRY_SECONDS = 0.1, 0.5
RESTART_WAIT_SECONDS = 30
"""How long a new connection waits for a container that restarts."""


@frozen
class PortForward:
    """An active forward from a port on this machine to a container's port.

    - ``address``, ``port``: where this machine listens.
    - ``host``: the host on which the container runs.
    - ``replicas``: the number of containers that have the requested name.
    """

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


def listen_on_loopback(port: int) -> socket.socket:
    """Open a listening socket on loopback; port 0 chooses a free port. Raises `UsageError` if the port can't
    be used."""
    hint = "choose another with --port, or leave that out for a free one"
    if not 0 <= port < 1 << 16:
        raise UsageError(f"--port {port}: this is no port", hint=hint)
    try:
        return socket.create_server((LISTEN_ADDRESS, port), backlog=socket.SOMAXCONN)
    except OSError as e:
        raise UsageError(f"local port {port}: {os.strerror(e.errno or 0)}", hint=hint) from e


class Forwarder:
    """Passes local connections to a container, and follows the container across restarts.

    - ``listener``: the local socket on which connections are accepted.
    - ``announce``: called whenever connections start to lead to another container.
    - ``warn``: called with a message for each problem.
    """

    def __init__(
        self,
        session: Session,
        listener: socket.socket,
        announce: Callable[[PortForward], None],
        warn: Callable[[str], None],
    ) -> None:
        self._session, self._listener, self._announce, self._warn = session, listener, announce, warn
        self._waiting: queue.SimpleQueue[tuple[socket.socket, float]] = queue.SimpleQueue()
        self._problem = ""

    def run(self, wanted: ForwardTarget) -> NoReturn:
        """Forward connections until Ctrl-C. Raises `UsageError` and `Refused` at the start, and
        `ConnectionProblem` later."""
        target, backends = resolve_initial_target(self._session, wanted)
        relay = self._start_relay(backends, target.port, must_listen=True)
        self._listener.settimeout(TICK_SECONDS)
        next_search = 0.0
        while True:
            self._accept_connection()
            if relay.link.ended and not relay.gone:
                # The agent has ended before its container, probably with the ssh connection.
                relay.gone = True
                relay = self._reconnect_relay(target, relay)
            elif relay.gone:
                self._warn_once(f"{relay.container.name} has stopped; new connections wait for {target.word}")
                # Only on demand: an idle forward must not keep asking all engines.
                if not self._waiting.empty() and self._session.clock.monotonic() >= next_search:
                    relay = self._reconnect_relay(target, relay)
                    next_search = self._session.clock.monotonic() + RETRY_SECONDS
            self._dispatch_waiting(relay, target)

    def _accept_connection(self) -> None:
        """Wait briefly for a local client, and queue its connection for forwarding."""
        try:
            sock, _ = self._listener.accept()
        except (TimeoutError, ConnectionError):
            return
        except OSError as e:
            self._warn_once(f"no more connections for now: {e.strerror}; see `ulimit -n`")
            self._session.clock.pause(TICK_SECONDS)
            return
        self._waiting.put((sock, self._session.clock.monotonic() + RESTART_WAIT_SECONDS))

    def _dispatch_waiting(self, relay: Relay, target: ForwardTarget) -> None:
        """Start forwarding the queued local connections. While the container is away, keep each until its
        deadline, and then reset it."""
        for _ in range(self._waiting.qsize()):
            sock, deadline = self._waiting.get()
            if relay.is_usable:
                threading.Thread(
                    target=self._relay_connection, args=(relay, target, sock, deadline), daemon=True
                ).start()
            elif self._session.clock.monotonic() < deadline:
                self._waiting.put((sock, deadline))
            else:
                close_with_reset(sock)
                lost_hosts = [name for name, host in self._session.hosts.items() if not _is_connected(host)]
                hint = (
                    f"; ssh to {format_sorted_names(lost_hosts)} is gone, so run this again if it is there"
                    if lost_hosts
                    else ""
                )
                self._warn(
                    f"dropped a connection: {target.word} was not back within {RESTART_WAIT_SECONDS} s{hint}"
                )

    def _relay_connection(
        self, relay: Relay, target: ForwardTarget, sock: socket.socket, deadline: float
    ) -> None:
        """Forward one local connection to the container. Reset it if the port refuses, or queue it again,
        until ``deadline``, if the container has gone."""
        channel = relay.link.open()
        refusal = channel.wait_for_open_error()
        if refusal is None:
            self._problem = ""
            channel.relay_socket(sock)
        elif relay.is_usable:
            self._warn_once(f"port {target.port} of {relay.container.name}: {to_safe_line(refusal, 100)}")
            close_with_reset(sock)
        else:
            self._waiting.put((sock, deadline))

    def _reconnect_relay(self, target: ForwardTarget, previous: Relay) -> Relay:
        """Look up the target container again, as after a restart, and return a new relay to it. Return
        ``previous`` if no such container runs yet.

        Raises `ConnectionProblem` if the ssh connection to the previous container's host is lost.
        """
        # The container may stop again at any moment.
        with contextlib.suppress(EngineError, Refused):
            if backends := find_replicas(self._session, target):
                return self._start_relay(backends, target.port)
        self._session.hosts[previous.container.host].check()
        return previous

    def _start_relay(self, backends: Sequence[Replica], port: int, *, must_listen: bool = False) -> Relay:
        """Start forwarding to the first of the replicas ``backends``, and tell the user. With
        ``must_listen``, raise `Refused` if nothing listens at its ``port``."""
        backend, host = backends[0], self._session.hosts[backends[0].host]
        container = inspect_container(host.engine, backend.host, backend.container)
        if must_listen:
            check = gather_listening_sockets(self._session, container, PortCheck(Port(port), backend.address))
            if not check.bound:
                other_ports = format_sorted_names([str(other) for other in check.other_ports])
                raise Refused(
                    f"nothing listens at TCP port {port} of {container.name}",
                    host=backend.host,
                    hint=f"it listens at {other_ports}"
                    if other_ports
                    else f"see `docker logs {container.name}` there",
                )
        relay = Relay(host, container, backend.address, port)
        self._problem, local_port = "", self._listener.getsockname()[1]
        self._announce(
            PortForward(
                LISTEN_ADDRESS, local_port, backend.network, backend.host, container.name, port, len(backends)
            )
        )
        return relay

    def _warn_once(self, problem: str) -> None:
        """Warn of a problem once, however many connections in a row have it."""
        if problem != self._problem:
            self._problem = problem
            self._warn(problem)


def _is_connected(host: SshHost) -> bool:
    """Return whether the ssh connection to the host is still alive."""
    try:
        host.check()
    except ConnectionProblem:
        return False
    return True
