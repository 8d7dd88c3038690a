"""Logs in with what paramiko and Fabric don't know of ssh: second factors, `CertificateFile`, keys that need
an agent, and ProxyCommands as ssh runs them."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any

import fabric
import paramiko
from paramiko.pkey import PublicBlob

from overweave.core.ssh_settings import fill, refuse_for_shells

from .agent import KEY_FILES, Agent, is_locked, public_key
from .prompts import Prompts

FIDO_FILES = ("~/.ssh/id_ed25519_sk", "~/.ssh/id_ecdsa_sk")
KEY, QUESTIONS, PASSWORD = "publickey", "keyboard-interactive", "password"
MOST_ATTEMPTS = 100
"""sshd hangs up long before. Another server might ask for ever."""
ANSWER_SECONDS = 300
"""For the user to type, or to confirm on a phone. sshd itself waits for two minutes."""


class NeedsAgent(paramiko.AuthenticationException):
    """No key was accepted, and that in ``file`` could not be tried: it is ``locked``, or else a FIDO key."""

    def __init__(self, file: Path, *, locked: bool) -> None:
        super().__init__(str(file))
        self.file, self.locked = file, locked


class WrongAnswer(paramiko.AuthenticationException):
    """The host refused what the user answered, or hung up meanwhile."""


class Client(paramiko.SSHClient):
    """``certificates`` are the files of ssh's `CertificateFile`. Set ``prompts`` before each login."""

    _agent: Agent
    prompts: Prompts
    _policy: paramiko.MissingHostKeyPolicy

    def __init__(self, certificates: Sequence[str]) -> None:
        super().__init__()
        self._certificates = certificates

    def verify(self, transport: paramiko.Transport) -> None:
        """Check the host key of a connection that another client has opened. Raises `HostKeyProblem`."""
        self._policy.missing_host_key(self, "", transport.get_remote_server_key())

    def _auth(
        self,
        username: str,
        password: str | None,
        pkey: paramiko.PKey | None,
        key_filenames: Sequence[str],
        allow_agent: bool,
        look_for_keys: bool,
        passphrase: str | None,
    ) -> None:
        named = [Path(file).expanduser() for file in key_filenames]
        usual = [Path(file).expanduser() for file in KEY_FILES + FIDO_FILES] if look_for_keys else []
        usual = [path for path in usual if path not in named and os.access(path, os.R_OK)]
        held = self._agent.held if allow_agent else ()
        phrase = passphrase or password

        def keys() -> Iterator[paramiko.PKey]:
            yield from self._certified(named or usual, held, phrase)
            yield from filter(None, [pkey])
            yield from self._of_files(named, phrase)
            yield from self._agent.get_keys() if allow_agent else ()
            yield from self._of_files(usual, phrase)

        self.prompts.password = password
        try:
            self._pass_methods(username, keys())
        except WrongAnswer:
            raise
        except paramiko.AuthenticationException as e:
            for path in named or usual:
                blob = public_key(path) or b""
                if all(key.blob != blob for key in held):
                    if blob[4:].startswith(b"sk-"):
                        raise NeedsAgent(path, locked=False) from e
                    if is_locked(path) and not any(self._of_files([path], phrase)):
                        raise NeedsAgent(path, locked=True) from e
            raise

    def _pass_methods(self, user: str, keys: Iterator[paramiko.PKey]) -> None:
        """Pass what sshd's `AuthenticationMethods` wants, in the host's order.

        Unlike ssh, this does not ask for a password in place of a refused key: a wrong key would make each
        host of a fleet ask.
        """
        transport, prompts = self.get_transport(), self.prompts
        assert transport is not None
        # A guess until the host says: asking first would cost each login two round trips.
        methods: Sequence[str] = (KEY, PASSWORD)
        may_ask = False
        for attempt in range(MOST_ATTEMPTS):
            key, password = next(keys, None) if KEY in methods else None, prompts.password
            order = (
                (PASSWORD, QUESTIONS) if password is not None else (QUESTIONS, PASSWORD) if may_ask else ()
            )
            method = next((name for name in order if name in methods), None)
            try:
                if key:
                    methods = transport.auth_publickey(user, key)
                elif method:
                    methods = self._answer(transport, user, method)
                elif not attempt:
                    methods = transport.auth_none(user)
                else:
                    break
                if transport.is_authenticated():
                    return
                may_ask = True
            except paramiko.BadAuthenticationType as e:
                # The host may want the key or the password later.
                methods, prompts.password, keys = e.allowed_types, password, chain(filter(None, [key]), keys)
                may_ask = may_ask or KEY not in methods
            except (paramiko.AuthenticationException, EOFError, ConnectionError) as e:
                if transport.is_active() and (key or prompts.refused()):
                    continue
                if not key and prompts.asked:
                    raise WrongAnswer from e
                raise
        raise paramiko.AuthenticationException("no key or password was accepted")

    def _answer(self, transport: paramiko.Transport, user: str, method: str) -> list[str]:
        """Returns the methods of which the host wants one more."""
        transport.auth_timeout = ANSWER_SECONDS
        if method == PASSWORD:
            more = transport.auth_password(user, self.prompts.answer("Password:"), fallback=False)
        else:
            more = transport.auth_interactive(user, self.prompts)
        self.prompts.accepted()
        return more

    def _of_files(self, paths: Sequence[Path], passphrase: str | None) -> Iterator[paramiko.PKey]:
        """The key of each file, first with the certificate beside it. Raises `OSError`."""
        read: Any = self._key_from_filepath  # type: ignore[attr-defined]
        for path in paths:
            for kind in (paramiko.Ed25519Key, paramiko.ECDSAKey, paramiko.RSAKey):
                try:
                    key = read(str(path), kind, passphrase)
                except (ValueError, LookupError, paramiko.SSHException):
                    continue
                yield key
                if key.public_blob:
                    key.public_blob = None
                    yield key
                break

    def _certified(
        self, paths: Sequence[Path], held: Sequence[paramiko.AgentKey], passphrase: str | None
    ) -> Iterator[paramiko.PKey]:
        """Each certificate with its private key, from the agent or a file. ssh skips one that has none."""
        for file in self._certificates:
            with suppress(OSError, ValueError):
                certificate = PublicBlob.from_file(file)
                # After its type and a nonce, a certificate has the fields of its public key.
                fields = _after(certificate.key_blob, 2)
                keys: list[paramiko.PKey] = [
                    paramiko.AgentKey(key.agent, key.blob)
                    for key in held
                    if fields.startswith(_after(key.blob, 1))
                ]
                for key in keys or self._of_files(paths, passphrase):
                    if keys or fields.startswith(_after(key.asbytes(), 1)):
                        key.public_blob = certificate
                        yield key
                        break


def _after(blob: bytes, strings: int) -> bytes:
    message = paramiko.Message(blob)
    for _ in range(strings):
        message.get_binary()
    return message.get_remainder()


class Connection(fabric.Connection):  # type: ignore[misc]
    """The caller sets ``gateway``, because Fabric visits jump hosts in another order than ssh.

    A ``kept`` connection stays until the program ends. It is ``reused`` once a second caller has got it.
    """

    kept = reused = False

    def __init__(self, host: str, **options: Any) -> None:
        super().__init__(host, **options, gateway=False)
        self.client = Client(self.ssh_config.get("certificatefile", ()))

    def open_gateway(self) -> paramiko.ProxyCommand | paramiko.Channel:
        if not isinstance(self.gateway, str):
            channel: paramiko.Channel = self.gateway.transport.open_channel(
                "direct-tcpip", (self.host, int(self.port)), ("", 0), timeout=self.connect_timeout
            )
            return channel
        shell = os.environ.get("SHELL") or "/bin/sh"
        return paramiko.ProxyCommand(shlex.join((shell, "-c", f"exec {self.proxy_command()}")))

    def proxy_command(self) -> str:
        refuse_for_shells(self.original_host, self.host, self.user)
        settings = {**self.ssh_config, "hostname": self.host, "port": str(self.port), "user": self.user}
        return fill(self.gateway, self.original_host, settings)

    def release(self) -> None:
        if not self.kept:
            self.client.close()
