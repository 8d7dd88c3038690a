"""Finds the path to a host behind others: jump hosts, which a run connects only once, or a ProxyCommand.

While more than ten connections are logging in, sshd drops new ones at random (`MaxStartups 10:30:100`). So a
jump host gets one connection, whose channels forward those to all hosts behind it.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import TypeAlias

import fabric
from fabric.connection import derive_shorthand

from .login import Connection
from .settings import apply_ssh_config

MAX_PROXY_LOGINS = 8
"""How many connections through ProxyCommands log in at a time. All may lead to one sshd."""

Gateway: TypeAlias = fabric.Connection | str | None
"""The last jump host before a host, a ProxyCommand, or None for a direct connection."""


def resolve_gateway(connection: fabric.Connection, destinations: tuple[Hashable, ...] = ()) -> Gateway:
    """Return the last jump host or the ProxyCommand through which a host is reached, from ssh's
    configuration or else Fabric's; None for a direct connection.

    ``destinations`` are the (host, port) pairs that the recursion has visited. They stop the loop that
    arises when a ProxyJump under `Host *` applies to the jump host itself.
    """
    if "proxyjump" not in connection.ssh_config:
        if "proxycommand" in connection.ssh_config:
            return connection.ssh_config["proxycommand"]
        return connection.config.gateway
    jumps = connection.ssh_config["proxyjump"]
    if jumps.lower() == "none":
        return None
    destinations = (*destinations, _get_host_and_port(connection))
    gateway: Gateway = None
    # ssh visits them in this order. Fabric takes them in reverse.
    for name in jumps.split(","):
        parts = derive_shorthand(name.strip().removeprefix("ssh://"))
        jump = Connection(**parts, config=apply_ssh_config(connection.config, parts["user"], parts["port"]))
        if _get_host_and_port(jump) in destinations:
            return None
        jump.gateway = gateway or resolve_gateway(jump, destinations)
        gateway = jump
    return gateway


def _get_host_and_port(connection: fabric.Connection) -> tuple[str, int]:
    return connection.host, connection.port


class JumpHosts:
    """A run's connections to jump hosts."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._connections: dict[Hashable, Future[fabric.Connection]] = {}
        self._commands = threading.BoundedSemaphore(MAX_PROXY_LOGINS)

    def connect(
        self, gateway: Gateway, access: Hashable, connect_one: Callable[[Connection], Connection]
    ) -> Gateway:
        """Open the jump host ``gateway`` and all hops before it with ``connect_one``, and return the open
        connection. A ProxyCommand or None is returned unchanged.

        ``access`` identifies the keys and known_hosts files in use. Callers with equal ``access`` share
        each hop: the first connects, and the others wait for its result or error.
        """
        if not isinstance(gateway, fabric.Connection):
            return gateway
        gateway.gateway = self.connect(gateway.gateway, access, connect_one)
        previous_hop = (
            id(gateway.gateway) if isinstance(gateway.gateway, fabric.Connection) else gateway.gateway
        )
        key = (gateway.user, *_get_host_and_port(gateway), previous_hop, access)
        with self._lock:
            is_first = key not in self._connections
            connection = self._connections.setdefault(key, Future())
        if is_first:
            try:
                opened = connect_one(gateway)
            except BaseException as e:
                connection.set_exception(e)
            else:
                connection.set_result(opened)
        return connection.result()

    def limit_concurrent_logins(self, gateway: Gateway) -> contextlib.AbstractContextManager[object]:
        """Return a context that waits until a connection through this gateway may log in. Only ProxyCommands
        are limited."""
        return self._commands if isinstance(gateway, str) else contextlib.nullcontext()

    def close(self) -> None:
        """Close the connections, the last jump host of each path first."""
        with self._lock:
            connections, self._connections = [*self._connections.values()], {}
        for connection in reversed(connections):
            if connection.done() and connection.exception() is None:
                connection.result().release()
