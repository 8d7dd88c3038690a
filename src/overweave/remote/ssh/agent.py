"""Offers the keys of ssh's agent in the same order as ssh.

sshd hangs up after six keys that it does not know, and an agent may have more. So those that belong to the
host's key files come first. A key file may have a passphrase, or be only the public key.
"""

from __future__ import annotations

import base64
import contextlib
import os
import socket
from collections.abc import Sequence
from pathlib import Path

import paramiko

BEGIN, FORMAT = "-----BEGIN OPENSSH PRIVATE KEY-----", b"openssh-key-v1\0"
DEFAULT_AGENT_SOCKET = "SSH_AUTH_SOCK"
DEFAULT_KEY_FILES = ("~/.ssh/id_ed25519", "~/.ssh/id_ecdsa", "~/.ssh/id_rsa")


class OrderedKeyAgent(paramiko.Agent):
    """A client of ssh-agent that offers the keys configured for a host first.

    - ``files``: the key files configured for the host; if empty, the default key files are used.
    - ``only``: whether to offer no keys other than these.
    - ``address``: the agent's socket, as given by ssh's `IdentityAgent`.
    """

    def __init__(self, files: Sequence[str], *, only: bool, address: str = DEFAULT_AGENT_SOCKET) -> None:
        if address == DEFAULT_AGENT_SOCKET:
            super().__init__()
        else:
            paramiko.agent.AgentSSH.__init__(self)
            path = os.environ.get(address[1:], "") if address.startswith("$") else address
            connection = socket.socket(socket.AF_UNIX)
            try:
                connection.connect(path)
            except OSError:
                connection.close()
            else:
                self._connect(connection)  # type: ignore[attr-defined]
        wanted = {read_public_key(Path(file).expanduser()) for file in files or DEFAULT_KEY_FILES}
        self.held = super().get_keys()
        mine = [key for key in self.held if key.blob in wanted]
        others = [key for key in self.held if key.blob not in wanted]
        self._offered = (*mine, *(() if only else others))

    def get_keys(self) -> tuple[paramiko.AgentKey, ...]:
        """Return the agent's keys to offer to the host, the configured ones first."""
        return self._offered


def read_public_key(path: Path) -> bytes | None:
    """Return the public key from a private or public key file, or from the .pub file beside it; None if there
    is none."""
    for file in (path, path.with_name(f"{path.name}.pub")):
        with contextlib.suppress(OSError, ValueError, LookupError):
            first, _, rest = file.read_text().strip().partition("\n")
            if first == BEGIN:
                data = base64.b64decode(rest.partition("-----")[0])
                return _extract_public_key(data.removeprefix(FORMAT))
            if not first.startswith("-----"):
                return base64.b64decode(first.split()[1])
    return None


def has_passphrase(path: Path) -> bool:
    """Whether a private key has a passphrase."""
    with contextlib.suppress(OSError, ValueError):
        first, _, rest = path.read_text().strip().partition("\n")
        if first != BEGIN:
            return "Proc-Type: 4,ENCRYPTED" in rest or "ENCRYPTED" in first
        data = base64.b64decode(rest.partition("-----")[0]).removeprefix(FORMAT)
        return paramiko.Message(data).get_binary() != b"none"
    return False


def _extract_public_key(data: bytes) -> bytes:
    """The public part of a private key in OpenSSH's own format (PROTOCOL.key), which does not encrypt it."""
    message = paramiko.Message(data)
    for _ in ("cipher", "key derivation", "its options"):
        message.get_binary()
    message.get_int()
    return message.get_binary()
