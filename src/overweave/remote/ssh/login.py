"""Logs in with what paramiko and Fabric don't know of ssh's configuration: `CertificateFile`, FIDO key files,
and ProxyCommands as ssh runs them."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import fabric
import paramiko
from paramiko.pkey import PublicBlob

from overweave.core.ssh_settings import fill, refuse_for_shells

from .agent import KEY_FILES, Agent, public_key

FIDO_FILES = ("~/.ssh/id_ed25519_sk", "~/.ssh/id_ecdsa_sk")


class NeedsAgent(paramiko.AuthenticationException):
    """No key was accepted, and the FIDO key in ``file`` could not be tried."""

    def __init__(self, file: Path) -> None:
        super().__init__(str(file))
        self.file = file


class Client(paramiko.SSHClient):
    """``certificates`` are the files of ssh's `CertificateFile`."""

    _agent: Agent

    def __init__(self, certificates: Sequence[str]) -> None:
        super().__init__()
        self._certificates = certificates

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
        log_in: Any = super()._auth  # type: ignore[misc]
        files = key_filenames or (KEY_FILES + FIDO_FILES if look_for_keys else ())
        paths = [Path(file).expanduser() for file in files]
        held = self._agent.held if allow_agent else ()
        for key in self._certified(paths, held, passphrase or password):
            with suppress(paramiko.AuthenticationException):
                log_in(username, None, key, (), False, False, None)
                return
        try:
            log_in(username, password, pkey, key_filenames, allow_agent, look_for_keys, passphrase)
        except paramiko.SSHException as e:
            transport = self.get_transport()
            is_refusal = isinstance(e, paramiko.AuthenticationException)
            if not is_refusal and not (transport and transport.is_active()):
                raise
            for path in paths:
                blob = public_key(path) or b""
                if blob[4:].startswith(b"sk-") and all(key.blob != blob for key in held):
                    raise NeedsAgent(path) from e
            if is_refusal:
                raise
            # paramiko reads each file as every kind of key, and reports the last of these failures.
            raise paramiko.AuthenticationException(str(e)) from e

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
                for key in keys or _load(paths, fields, passphrase):
                    key.public_blob = certificate
                    yield key
                    break


def _after(blob: bytes, strings: int) -> bytes:
    message = paramiko.Message(blob)
    for _ in range(strings):
        message.get_binary()
    return message.get_remainder()


def _load(paths: Sequence[Path], fields: bytes, passphrase: str | None) -> Iterator[paramiko.PKey]:
    for path in paths:
        for kind in (paramiko.Ed25519Key, paramiko.ECDSAKey, paramiko.RSAKey):
            with suppress(OSError, ValueError, paramiko.SSHException):
                key = kind.from_private_key_file(str(path), passphrase)
                if fields.startswith(_after(key.asbytes(), 1)):
                    yield key


class Connection(fabric.Connection):  # type: ignore[misc]
    """The caller sets ``gateway``, because Fabric visits jump hosts in another order than ssh."""

    def __init__(self, host: str, **options: Any) -> None:
        super().__init__(host, **options, gateway=False)
        self.client = Client(self.ssh_config.get("certificatefile", ()))

    def open_gateway(self) -> paramiko.ProxyCommand | paramiko.Channel:
        if not isinstance(self.gateway, str):
            channel: paramiko.Channel = self.gateway.transport.open_channel(
                "direct-tcpip", (self.host, int(self.port)), ("", 0), timeout=self.connect_timeout
            )
            return channel
        refuse_for_shells(self.original_host, self.host, self.user)
        settings = {**self.ssh_config, "hostname": self.host, "port": str(self.port), "user": self.user}
        command = fill(self.gateway, self.original_host, settings)
        shell = os.environ.get("SHELL") or "/bin/sh"
        return paramiko.ProxyCommand(shlex.join((shell, "-c", f"exec {command}")))
