"""Checks host keys, and explains why one is refused.

Fabric's own policy accepts unknown keys silently. A tool that is root on a whole fleet must not do that.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import threading
from collections.abc import Iterator, Sequence
from functools import lru_cache
from pathlib import Path

import fabric
import paramiko
from paramiko.hostkeys import HostKeyEntry

from overweave.core.errors import HostKeyProblem

from .connection import Connection
from .settings import known_hosts_files

_READING = threading.Lock()


def fingerprint(key: paramiko.PKey) -> str:
    """The fingerprint as OpenSSH prints it: ``ED25519 SHA256:…``."""
    name = key.get_name().removeprefix("ssh-").removeprefix("ecdsa-sha2-").upper()
    return f"{name} {key.fingerprint}"


def _open_to(do: str) -> str:
    """In a container, the user is often another one than outside (`docker run --user`)."""
    return f"who runs this, uid {os.getuid()}, has to be able to {do} it"


class RefuseUnknown(paramiko.MissingHostKeyPolicy):
    """Refuse an unknown key, and say which it is and how to accept it."""

    def missing_host_key(self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey) -> None:
        raise HostKeyProblem(
            f"unknown host key of {hostname}: {fingerprint(key)}",
            hint="compare it with `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` on the host, "
            "then accept it with --accept-new-host-keys",
        )


class AcceptNew(paramiko.MissingHostKeyPolicy):
    """Write unknown keys to a known_hosts file, under the name that ssh's configuration gives them, if any.
    Changed keys are still refused, by paramiko itself."""

    def __init__(self, path: Path, alias: str = "") -> None:
        self._path, self._alias = path, alias

    def missing_host_key(self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey) -> None:
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            # With one short line in append mode, keys that are accepted in parallel can't mix.
            with self._path.open("a", encoding="utf-8") as file:
                file.write(f"{self._alias or hostname} {key.get_name()} {key.get_base64()}\n")
        except OSError as e:
            raise HostKeyProblem(
                f"{self._path}: the host's key can't be kept there: {e.strerror}", hint=_open_to("write")
            ) from e


def trust(connection: Connection, chosen: Sequence[Path], *, accept_new: bool, on_the_way: bool) -> None:
    """Let a connection check its host's key with the files that the user has ``chosen``, or else with those
    of ssh. For a jump host, which is ``on_the_way``, both count.

    Raises `HostKeyProblem` if a file can't be read.
    """
    usual = known_hosts_files(connection.ssh_config)
    connection.known_hosts = files = [*chosen, *(usual if on_the_way or not chosen else [])]
    known = connection.client.get_host_keys()
    for path in files:
        try:
            known._entries += _entries(path)
        except OSError as e:
            # As with ssh, one of several may be missing.
            only_chosen = [path] == [*chosen] and not on_the_way
            if isinstance(e, FileNotFoundError) and (accept_new or not only_chosen):
                continue
            raise HostKeyProblem(
                f"{path}: can't be read: {e.strerror}",
                hint="check `known_hosts` in the inventory" if only_chosen else _open_to("read"),
            ) from e
    if alias := connection.ssh_config.get("hostkeyalias", ""):
        keys = known.lookup(alias)
        known.clear()
        if keys:
            known[server_name(connection)] = dict(keys)
    policy = AcceptNew(files[0], alias) if accept_new else RefuseUnknown()
    connection.client.set_missing_host_key_policy(policy)


def _entries(path: Path) -> tuple[HostKeyEntry, ...]:
    """The keys in a file. All hosts ask at once, and only the first one parses them."""
    with _READING:
        return _parse(path.read_text(errors="replace"))


@lru_cache(maxsize=8)
def _parse(text: str) -> tuple[HostKeyEntry, ...]:
    """As `paramiko.HostKeys.load`, which also compares each line with all lines before it."""
    entries = []
    for line in map(str.strip, text.split("\n")):
        with contextlib.suppress(paramiko.SSHException):
            if line and not line.startswith("#") and (entry := HostKeyEntry.from_line(line)):
                entries.append(entry)
    return tuple(entries)


def commands_to_forget_key(connection: Connection) -> Iterator[str]:
    """A command for each file that knows a key of the host, which removes it there."""
    name = connection.ssh_config.get("hostkeyalias", "") or server_name(connection)
    for file in connection.known_hosts:
        with contextlib.suppress(OSError):
            if paramiko.HostKeys(str(file)).lookup(name):
                words = ("ssh-keygen", "-f", str(file), "-R", name)
                yield f"`{shlex.join(words if os.access(file, os.W_OK) else ('sudo', *words))}`"


def server_name(connection: fabric.Connection) -> str:
    """The name of the host in known_hosts."""
    usual = connection.port == paramiko.config.SSH_PORT
    return str(connection.host) if usual else f"[{connection.host}]:{connection.port}"
