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
from .waiting import ANEW, wait_for

BOOT_SECONDS = 120
"""How long one host may take. Every host adds two seconds, because they share the processors."""


@dataclass
class Banner:
    """Checks whether a server answers, over a single connection that stays open until it does.

    Abandoned connections would slow down a slow host even more.
    """

    family: int
    address: Callable[[], tuple[str, int] | str]
    request: bytes
    expects: bytes
    _socket: socket.socket | None = None

    def answered(self) -> bool:
        """Check without waiting."""
        try:
            if self._socket is None:
                self._socket = self._open()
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

    def _open(self) -> socket.socket:
        fresh = socket.socket(self.family)
        fresh.setblocking(False)
        outcome = fresh.connect_ex(self.address())
        if outcome not in (0, errno.EINPROGRESS):
            fresh.close()
            raise OSError(outcome, "no connection")
        if self.request:
            fresh.send(self.request)
        return fresh


class BootingHost:
    """A host that is booting. ``greeted``: its sshd has already answered."""

    def __init__(self, host: LabHost) -> None:
        self.host = host
        self.greeted = False
        self.has_engine: bool | None = None
        self._sshd = Banner(socket.AF_INET, lambda: (host.address, 22), b"", b"SSH-")
        self._engine = Banner(
            socket.AF_UNIX,
            lambda: f"/proc/{host.pid}/root/run/docker.sock",
            b"GET /_ping HTTP/1.0\r\n\r\n",
            b" 200 ",
        )

    def up(self) -> bool:
        """Check without waiting. Raises `LabUnavailable` if the host has ended."""
        if self.host.failed:
            raise LabUnavailable(
                f"the host ended while it was booting; the end of its log:\n{self.host.log()}",
                host=self.host.name,
                hint=ANEW,
            )
        self.greeted = self.greeted or self._sshd.answered()
        if not self.greeted:
            return False
        try:
            if self.has_engine is None:
                self.has_engine = "fresh" not in self.host.like or self._engine_is("enabled")
            return not self.has_engine or (self._engine.answered() and self._engine_is("active"))
        except OverweaveError:
            return False

    def _engine_is(self, state: str) -> bool:
        return self.host.run(("systemctl", f"is-{state}", "--quiet", "docker.service")).ok

    def close(self) -> None:
        self._sshd.close()
        self._engine.close()


def wait_until_up(hosts: Sequence[LabHost], progress: Callable[[str], None]) -> None:
    """Wait until every host answers ssh and has an active engine.

    Raises `DeadlineExceeded` with the first host that isn't ready and the end of its journal, and
    `LabUnavailable` as soon as a host fails to boot.
    """
    begin = monotonic()
    seconds = BOOT_SECONDS + 2 * len(hosts)
    booting = [BootingHost(host) for host in hosts]
    missing = list(booting)
    greeted: dict[str, float] = {}

    def all_up() -> bool:
        for one in list(missing):
            up, host = one.up(), one.host
            if one.greeted:
                greeted.setdefault(host.name, monotonic() - begin)
            if up:
                missing.remove(one)
                engine = f"engine after {monotonic() - begin:.1f} s" if one.has_engine else "no engine"
                kind = profiles.spell(host.like) if host.like else host.engine
                progress(
                    f"{host.name} ({host.address}, {kind}) is up: "
                    f"ssh after {greeted[host.name]:.1f} s, {engine}"
                )
        return not missing

    try:
        wait_for(all_up, seconds, "ssh and an active engine")
    except DeadlineExceeded as error:
        first = missing[0]
        what = "the engine is not active" if first.greeted else "the host does not answer ssh"
        raise DeadlineExceeded(
            f"{what} after {seconds:g} s; the end of its log:\n{first.host.log()}",
            host=first.host.name,
            hint=ANEW,
        ) from error
    finally:
        for one in booting:
            one.close()
