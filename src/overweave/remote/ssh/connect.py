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
from overweave.core.parallel import CancelFlag

from .agent import DEFAULT_AGENT_SOCKET, OrderedKeyAgent
from .errors import translate_connect_error
from .host_keys import set_up_host_key_check
from .jump_hosts import JumpHosts, resolve_gateway
from .login import Connection
from .persistent_connections import get_login_account
from .prompts import LoginPrompts, Queued
from .settings import apply_ssh_config
from .transport import Dropped, OrderedTransport

JUMP_HOST_PREFIX = "jump host "
CONNECT_SECONDS = 10
MAX_LOGIN_ATTEMPTS = 6
"""How often to log in if sshd drops the connection at once. Of thirty at a time, it drops half."""
RETRY_PAUSE_SECONDS = 0.5
"""The pause between the first two attempts. Later ones are longer."""


@frozen
class Connector:
    """A factory of ssh connections to one host, which handles its jump hosts, host key check and login."""

    host: Host
    config: fabric.Config
    jump_hosts: JumpHosts
    cancel: CancelFlag
    accept_new_host_keys: bool = False

    def connect(self, besides: Collection[Connection] = ()) -> Connection:
        """Return an open ssh connection to the host, on which the caller must call ``release``.

        A connection kept from an earlier login is reused, unless it is in ``besides``. Raises
        `ConnectionProblem` or a subclass, whose ``host`` may be a jump host.
        """
        host, access = self.host, self.host.access
        connection = prepare_connection(host, self.config)
        self._set_up_host_key_check(connection, host.name)
        gateway = self.jump_hosts.connect(
            connection.gateway,
            (access.known_hosts, access.more_known_hosts, access.jump and (access.key, access.more_keys)),
            self._connect_jump_host,
        )
        connection.gateway = gateway
        with self.jump_hosts.limit_concurrent_logins(gateway):
            return self._reuse_or_log_in(connection, host.name, besides)

    def _connect_jump_host(self, connection: Connection) -> Connection:
        name = f"{JUMP_HOST_PREFIX}{connection.original_host}"
        self._set_up_host_key_check(connection, name, is_jump_host=True)
        return self._reuse_or_log_in(connection, name)

    def _set_up_host_key_check(
        self, connection: fabric.Connection, name: str, *, is_jump_host: bool = False
    ) -> None:
        access = self.host.access
        # The first key of a jump host is never accepted without a question.
        accept_new = self.accept_new_host_keys or (access.key_learnt and not is_jump_host)
        try:
            files = [access.known_hosts, *access.more_known_hosts] if access.known_hosts else []
            set_up_host_key_check(connection, files, accept_new=accept_new, is_jump_host=is_jump_host)
        except HostKeyProblem as e:
            e.host = name
            raise

    def _reuse_or_log_in(
        self, connection: Connection, name: str, excluded: Collection[Connection] = ()
    ) -> Connection:
        """Return a cached ssh connection for the same user and host that is not in ``excluded``, or else
        open and return ``connection``.

        The new connection is cached if its login prompted the user. ``name`` is the host's name in prompts
        and errors.
        """
        account = get_login_account(connection)
        with account.lock:
            try:
                if reusable := account.find_reusable_connection(excluded):
                    connection.client.verify_host_key(reusable.transport)
                    return reusable
                login_label = f"{connection.user}@{name.removeprefix(JUMP_HOST_PREFIX).rpartition('@')[2]}"
                batch = connection.ssh_config.get("batchmode") == "yes"
                connection.client.prompts = prompts = LoginPrompts(
                    login_label, account.answers, self.cancel, batch=batch
                )
                with prompts.track_login():
                    self._log_in(connection)
            except Interrupted:
                raise
            except Exception as e:
                raise translate_connect_error(e, connection, name, connection.connect_timeout) from e
            if prompts.asked:
                account.keep_connection(connection)
        return connection

    def _log_in(self, connection: Connection) -> None:
        """Open the connection, retrying if sshd drops it or the login has to wait for other hosts'
        prompts."""
        for attempt in range(1, MAX_LOGIN_ATTEMPTS + 1):
            try:
                connection.client._agent = agent = open_ssh_agent(connection)
                # Its socket would double the open files of a fleet, and macOS allows 256.
                with closing(agent):
                    connection.open()
                break
            except Exception as e:
                connection.client.close()
                if not isinstance(e, Dropped | Queued) or attempt == MAX_LOGIN_ATTEMPTS:
                    raise
                if isinstance(e, Queued):
                    connection.client.prompts.acquire_terminal()
                    continue
            # Random pauses, so that connections that were dropped together don't come back together.
            self.cancel.pause(RETRY_PAUSE_SECONDS * attempt * random.uniform(0.5, 1.5))  # noqa: S311
        connection.transport.watch()


def prepare_connection(host: Host, config: fabric.Config) -> Connection:
    """Build the unopened ssh connection to a host, with its keys, timeout and chain of jump hosts."""
    access = host.access
    # A fresh dictionary per host: Fabric appends key files to the one of the configuration.
    kwargs = {**config.connect_kwargs, "transport_factory": OrderedTransport}
    if access.key is not None:
        extra_keys = (key for key in access.more_keys if key.is_file())
        kwargs["key_filename"] = [str(key) for key in (access.key, *extra_keys)]
        kwargs.setdefault("look_for_keys", False)
    timeout = kwargs.pop("timeout", None) or CONNECT_SECONDS
    connection = Connection(
        access.address,
        user=access.user,
        port=access.port,
        config=apply_ssh_config(config, access.user, access.port, access.ssh_config),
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
    connection.gateway = jump = resolve_gateway(connection)
    while isinstance(jump, fabric.Connection):
        jump.connect_kwargs = {**jump.connect_kwargs, "transport_factory": OrderedTransport}
        if access.jump and access.key:
            # The inventory names the jump host and this key, and has no other key for the jump host.
            jump_keys = jump.connect_kwargs.get("key_filename", [])
            jump.connect_kwargs["key_filename"] = [*jump_keys, *kwargs["key_filename"]]
        jump.connect_kwargs.pop("timeout", None)
        jump.connect_timeout = connection.connect_timeout
        jump = jump.gateway
    return connection


def open_ssh_agent(connection: fabric.Connection) -> OrderedKeyAgent:
    settings = connection.ssh_config
    return OrderedKeyAgent(
        connection.connect_kwargs.get("key_filename") or (),
        only=settings.get("identitiesonly") == "yes",
        address=settings.get("identityagent", DEFAULT_AGENT_SOCKET),
    )
