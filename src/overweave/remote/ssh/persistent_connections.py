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
class LoginAccount:
    """The persistent connections and remembered prompt answers of a user at a host.

    Hold ``lock`` while using it: one login may ask the user for an answer that the next needs.
    """

    lock: threading.Lock = field(default_factory=threading.Lock)
    answers: dict[str, Secret] = field(default_factory=dict)
    connections: list[Connection] = field(default_factory=list)

    def find_reusable_connection(self, excluded: Collection[Connection]) -> Connection | None:
        """Return a live persistent connection that is not in ``excluded`` and mark it as reused, or return
        None."""
        # Not `in`: Fabric takes all connections to one host for equal.
        for connection in (c for c in self.connections if all(c is not other for other in excluded)):
            if connection.transport.probe_host():
                connection.reused = True
                return connection
        return None

    def keep_connection(self, connection: Connection) -> None:
        """Keep a connection open for reuse until the program ends."""
        self.connections.append(connection)
        _keep_open_until_exit(connection)


_ACCOUNTS: dict[Hashable, LoginAccount] = {}


def get_login_account(connection: Connection) -> LoginAccount:
    """Return the process-wide cache of open connections and prompt answers for a connection's user and
    host."""
    return _ACCOUNTS.setdefault(_make_account_key(connection), LoginAccount())


def _make_account_key(connection: Connection) -> Hashable:
    """Return the key that identifies an account: user, host, port and gateways. Behind different gateways,
    one address may be different hosts."""
    gateway = connection.gateway
    gateway_key = (
        _make_account_key(gateway)
        if isinstance(gateway, Connection)
        else gateway and connection.expand_proxy_command()
    )
    return connection.user, connection.host, connection.port, gateway_key


def _keep_open_until_exit(connection: Connection) -> None:
    if isinstance(connection.gateway, Connection):
        _keep_open_until_exit(connection.gateway)
    if not connection.kept:
        connection.kept = True
        atexit.register(connection.client.close)
