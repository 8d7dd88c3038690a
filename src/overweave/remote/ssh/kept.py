"""Keeps connections whose login asked the user until the program ends, as ssh's `ControlPersist` does.

A one-time code opens only one connection. So the steps of a runbook share it, and so do a host and a jump
host that are one machine.
"""

from __future__ import annotations

import atexit
import threading
from collections.abc import Collection, Hashable
from dataclasses import dataclass, field

from overweave.core.command import Secret

from .login import Connection


@dataclass
class Account:
    """A user at a host. Hold ``lock`` to use it: a login may ask what the next one needs."""

    lock: threading.Lock = field(default_factory=threading.Lock)
    answers: dict[str, Secret] = field(default_factory=dict)
    connections: list[Connection] = field(default_factory=list)

    def reuse(self, besides: Collection[Connection]) -> Connection | None:
        # Not `in`: Fabric takes all connections to one host for equal.
        for connection in (c for c in self.connections if all(c is not other for other in besides)):
            if connection.transport.answers():
                connection.reused = True
                return connection
        return None

    def keep(self, connection: Connection) -> None:
        self.connections.append(connection)
        _keep(connection)


_ACCOUNTS: dict[Hashable, Account] = {}


def account_of(connection: Connection) -> Account:
    return _ACCOUNTS.setdefault(_route(connection), Account())


def _route(connection: Connection) -> Hashable:
    """Behind different gateways, one address may be different hosts."""
    gateway = connection.gateway
    before = _route(gateway) if isinstance(gateway, Connection) else gateway and connection.proxy_command()
    return connection.user, connection.host, connection.port, before


def _keep(connection: Connection) -> None:
    if isinstance(connection.gateway, Connection):
        _keep(connection.gateway)
    if not connection.kept:
        connection.kept = True
        atexit.register(connection.client.close)
