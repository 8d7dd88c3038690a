"""When a host counts as up: its sshd answers and its engine is active, if it has one."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import monotonic

from overweave.core.errors import DeadlineExceeded, LabUnavailable, OverweaveError

from . import profiles
from .host import LabHost
from .waiting import RECREATE_LAB_HINT, wait_for

BOOT_SECONDS = 120
"""The boot timeout for a single host. Every host adds two seconds, because they share the processors."""


@dataclass
class BannerProbe:
    """Polls whether a server is up: it sends ``request`` and looks for ``expects`` in the answer.

    One connection stays open between polls, because abandoned connections would slow down a booting host
    even more.
    """

    family: int
    address: Callable[[], tuple[str, int] | str]
    request: bytes
    expects: bytes
    _socket: socket.socket | None = None

    def has_answered(self) -> bool:
        """Return whether the server has sent the expected answer, without blocking."""
        try:
            if self._socket is None:
                self._socket = self._connect()
            answer = self._socket.recv(256)
        except BlockingIOError:
            return False
        except (OSError, OverweaveError):
            answer = b""
        self.close()
        return self.expects in answer

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket = None

    def _connect(self) -> socket.socket:
        """Open a non-blocking connection to the server, and send the request if there is one."""
        connection = socket.socket(self.family)
        connection.setblocking(False)
        error_number = connection.connect_ex(self.address())
        if error_number not in (0, errno.EINPROGRESS):
            connection.close()
            raise OSError(error_number, "no connection")
        if self.request:
            connection.send(self.request)
        return connection


class BootingHost:
    """A host that is booting. ``greeted``: its sshd has already answered."""

    def __init__(self, host: LabHost) -> None:
        self.host = host
        self.greeted = False
        self.has_engine: bool | None = None
        self._sshd = BannerProbe(socket.AF_INET, lambda: (host.address, 22), b"", b"SSH-")
        self._engine = BannerProbe(
            socket.AF_UNIX,
            lambda: f"/proc/{host.pid}/root/run/docker.sock",
            b"GET /_ping HTTP/1.0\r\n\r\n",
            b" 200 ",
        )

    def up(self) -> bool:
        """Return whether sshd answers and the engine, if the host has one, is active. Does not wait. Raises
        `LabUnavailable` if the host has exited."""
        if self.host.failed:
            raise LabUnavailable(
                f"the host ended while it was booting; the end of its log:\n{self.host.log()}",
                host=self.host.name,
                hint=RECREATE_LAB_HINT,
            )
        self.greeted = self.greeted or self._sshd.has_answered()
        if not self.greeted:
            return False
        try:
            if self.has_engine is None:
                self.has_engine = "fresh" not in self.host.profiles or self._is_engine_in_state("enabled")
            return not self.has_engine or (self._engine.has_answered() and self._is_engine_in_state("active"))
        except OverweaveError:
            return False

    def _is_engine_in_state(self, state: str) -> bool:
        """Return whether systemd reports docker.service as ``state``: "enabled" or "active"."""
        return self.host.run(("systemctl", f"is-{state}", "--quiet", "docker.service")).ok

    def close(self) -> None:
        self._sshd.close()
        self._engine.close()


def wait_until_up(hosts: Sequence[LabHost], progress: Callable[[str], None]) -> None:
    """Wait until every host answers ssh and has an active engine.

    Raises `DeadlineExceeded` with the first host that isn't ready and the end of its journal, and
    `LabUnavailable` as soon as a host fails to boot.
    """
    started_at = monotonic()
    seconds = BOOT_SECONDS + 2 * len(hosts)
    booting = [BootingHost(host) for host in hosts]
    pending = list(booting)
    ssh_seconds: dict[str, float] = {}

    def poll_pending_hosts() -> bool:
        """Report the hosts that have just come up, and return whether all are up."""
        for booting_host in list(pending):
            up, host = booting_host.up(), booting_host.host
            if booting_host.greeted:
                ssh_seconds.setdefault(host.name, monotonic() - started_at)
            if up:
                pending.remove(booting_host)
                engine = (
                    f"engine after {monotonic() - started_at:.1f} s"
                    if booting_host.has_engine
                    else "no engine"
                )
                kind = profiles.format_profiles(host.profiles) if host.profiles else host.given_engine
                progress(
                    f"{host.name} ({host.address}, {kind}) is up: "
                    f"ssh after {ssh_seconds[host.name]:.1f} s, {engine}"
                )
        return not pending

    try:
        wait_for(poll_pending_hosts, seconds, "ssh and an active engine")
    except DeadlineExceeded as error:
        first = pending[0]
        problem = "the engine is not active" if first.greeted else "the host does not answer ssh"
        raise DeadlineExceeded(
            f"{problem} after {seconds:g} s; the end of its log:\n{first.host.log()}",
            host=first.host.name,
            hint=RECREATE_LAB_HINT,
        ) from error
    finally:
        for booting_host in booting:
            booting_host.close()
