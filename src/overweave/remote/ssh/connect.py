"""Connects to hosts: chooses jump hosts, keys, host keys and time-outs, and sets the options of the
socket."""

from __future__ import annotations

import random
from collections.abc import Collection
from contextlib import closing

import fabric

from overweave.core.errors import HostKeyProblem, Interrupted
from overweave.core.frozen import frozen
from overweave.core.model import NO_JUMP, Host
from overweave.core.parallel import Cancel

from .agent import USUAL, Agent
from .errors import connection_problem
from .host_keys import trust
from .jump_hosts import JumpHosts, gateway_of
from .kept import account_of
from .login import Connection
from .prompts import Prompts, Queued
from .settings import with_settings
from .transport import Dropped, OrderedTransport

JUMP_HOST = "jump host "
CONNECT_SECONDS = 10
ATTEMPTS = 6
"""How often to log in if sshd drops the connection at once. Of thirty at a time, it drops half."""
PAUSE_SECONDS = 0.5
"""The pause between the first two attempts. Later ones are longer."""


@frozen
class Connector:
    """Connects to one host, any number of times."""

    host: Host
    config: fabric.Config
    jump_hosts: JumpHosts
    cancel: Cancel
    accept_new_host_keys: bool = False

    def connect(self, besides: Collection[Connection] = ()) -> Connection:
        """A new connection, or a kept one ``besides`` these. The caller releases it.

        Raises `ConnectionProblem` or a subclass. The ``host`` of the error may be a jump host.
        """
        host, access = self.host, self.host.access
        connection = connection_to(host, self.config)
        self._trust(connection, host.name)
        gateway = self.jump_hosts.connect(
            connection.gateway,
            (access.known_hosts, access.more_known_hosts, access.jump and (access.key, access.more_keys)),
            self._connect_jump_host,
        )
        connection.gateway = gateway
        with self.jump_hosts.turn(gateway):
            return self._open(connection, host.name, besides)

    def _connect_jump_host(self, connection: Connection) -> Connection:
        name = f"{JUMP_HOST}{connection.original_host}"
        self._trust(connection, name, is_jump_host=True)
        return self._open(connection, name)

    def _trust(self, connection: fabric.Connection, name: str, *, is_jump_host: bool = False) -> None:
        access = self.host.access
        # The first key of a jump host is never accepted without a question.
        accept_new = self.accept_new_host_keys or (access.key_learnt and not is_jump_host)
        try:
            files = [access.known_hosts, *access.more_known_hosts] if access.known_hosts else []
            trust(connection, files, accept_new=accept_new, is_jump_host=is_jump_host)
        except HostKeyProblem as e:
            e.host = name
            raise

    def _open(self, connection: Connection, name: str, besides: Collection[Connection] = ()) -> Connection:
        account = account_of(connection)
        with account.lock:
            try:
                if kept := account.reuse(besides):
                    connection.client.verify(kept.transport)
                    return kept
                who = f"{connection.user}@{name.removeprefix(JUMP_HOST).rpartition('@')[2]}"
                batch = connection.ssh_config.get("batchmode") == "yes"
                connection.client.prompts = prompts = Prompts(who, account.answers, self.cancel, batch=batch)
                with prompts.open():
                    self._log_in(connection)
            except Interrupted:
                raise
            except Exception as e:
                raise connection_problem(e, connection, name, connection.connect_timeout) from e
            if prompts.asked:
                account.keep(connection)
        return connection

    def _log_in(self, connection: Connection) -> None:
        for attempt in range(1, ATTEMPTS + 1):
            try:
                connection.client._agent = agent = agent_of(connection)
                # Its socket would double the open files of a fleet, and macOS allows 256.
                with closing(agent):
                    connection.open()
                break
            except Exception as e:
                connection.client.close()
                if not isinstance(e, Dropped | Queued) or attempt == ATTEMPTS:
                    raise
                if isinstance(e, Queued):
                    connection.client.prompts.take_turn()
                    continue
            # Random pauses, so that connections that were dropped together don't come back together.
            self.cancel.pause(PAUSE_SECONDS * attempt * random.uniform(0.5, 1.5))  # noqa: S311
        connection.transport.watch()


def connection_to(host: Host, config: fabric.Config) -> Connection:
    """Prepare a connection without opening it, or those to its jump hosts."""
    access = host.access
    # A fresh dictionary per host: Fabric appends key files to the one of the configuration.
    kwargs = {**config.connect_kwargs, "transport_factory": OrderedTransport}
    if access.key is not None:
        others = (key for key in access.more_keys if key.is_file())
        kwargs["key_filename"] = [str(key) for key in (access.key, *others)]
        kwargs.setdefault("look_for_keys", False)
    timeout = kwargs.pop("timeout", None) or CONNECT_SECONDS
    connection = Connection(
        access.address,
        user=access.user,
        port=access.port,
        config=with_settings(config, access.user, access.port, access.ssh_config),
        connect_kwargs=kwargs,
    )
    if access.key is not None:
        connection.ssh_config["identitiesonly"] = "yes"
    connection.connect_timeout = connection.connect_timeout or timeout
    if access.proxy_command:
        connection.ssh_config.pop("proxyjump", None)
        connection.ssh_config["proxycommand"] = access.proxy_command
    elif access.jump or access.ssh_config:
        # The ssh configuration was read before, and knows this host by another name.
        connection.ssh_config["proxyjump"] = access.jump or NO_JUMP
    connection.gateway = jump = gateway_of(connection)
    while isinstance(jump, fabric.Connection):
        jump.connect_kwargs = {**jump.connect_kwargs, "transport_factory": OrderedTransport}
        if access.jump and access.key:
            # The inventory names the jump host and this key, and has no other key for the jump host.
            own = jump.connect_kwargs.get("key_filename", [])
            jump.connect_kwargs["key_filename"] = [*own, *kwargs["key_filename"]]
        jump.connect_kwargs.pop("timeout", None)
        jump.connect_timeout = connection.connect_timeout
        jump = jump.gateway
    return connection


def agent_of(connection: fabric.Connection) -> Agent:
    settings = connection.ssh_config
    return Agent(
        connection.connect_kwargs.get("key_filename") or (),
        only=settings.get("identitiesonly") == "yes",
        address=settings.get("identityagent", USUAL),
    )
