"""Ends an ssh connection when the other end has been silent for too long.

The kernel notices that a host is gone only on a direct connection, not behind a jump host or a ProxyCommand,
and it never notices that an sshd hangs. So this side asks the other end, as OpenSSH does with
`ServerAliveInterval`. Anything from the other end counts as an answer.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import socket
from collections.abc import Callable
from typing import Any

import paramiko

from overweave.core.printable import to_safe_line

SILENCE_SECONDS = 15.0
"""How long the other end may be silent. It is less than the lock's `HEARTBEAT_TIMEOUT_SECONDS`, so that
this side gives up first."""
KEEPALIVE_INTERVALS = 3
"""The number of intervals into which `SILENCE_SECONDS` is divided. A keepalive is sent after each but the
last."""
IDLE_WAKE_UPS = 15
"""How often the reader of an idle connection wakes up within `SILENCE_SECONDS`."""

QUICK_ACK_READS = 60
MAX_GREETING_BYTES = 200
"""How many of the first bytes are kept. An sshd that refuses a connection may say why."""


class Silence(ConnectionError):
    """The other end has been silent for too long."""

    def __init__(self, what: str) -> None:
        # paramiko wants both parts of a system's error.
        super().__init__(errno.ECONNABORTED, what)


class KeepaliveSocket:
    """A wrapper of a socket, channel or `paramiko.ProxyCommand` that raises `Silence` if the other end stops
    answering. Call `watch` to start.

    Only the time spent waiting counts, not the time in which this machine slept or was too busy.
    """

    def __init__(self, beneath: Any, seconds: float = SILENCE_SECONDS) -> None:
        self.beneath = beneath
        self._pipes = _ProxyCommandPipes(beneath) if isinstance(beneath, paramiko.ProxyCommand) else None
        self._seconds = seconds
        self._timeout = 0.0
        self._quiet = self._stuck = 0.0
        self._asked = 0
        self._quick_acks = QUICK_ACK_READS
        self._ask: Callable[[], None] | None = None
        self.first_words = b""
        """The first bytes from the other end, or those of a ProxyCommand that ends without any."""

    def watch(self, ask: Callable[[], None]) -> None:
        """Start sending keepalives when idle, and raising `Silence` if the other end stops answering.

        ``ask`` sends a message that the other end must answer. The reading thread calls it.
        """
        self._quiet, self._asked, self._ask = 0.0, 0, ask
        if isinstance(self.beneath, socket.socket):
            # paramiko's thread would wake ten times a second to see whether it should end, which adds up
            # with many hosts. Shutting the socket down wakes it, too.
            self.settimeout(max(self._timeout, self._seconds / IDLE_WAKE_UPS))

    def settimeout(self, seconds: float | None) -> None:
        self._timeout = seconds or 0.0
        self.beneath.settimeout(seconds)

    def recv(self, size: int) -> bytes:
        self._enable_quick_ack()
        try:
            data: bytes = (self._pipes or self.beneath).recv(size)
        except TimeoutError:
            self._handle_read_timeout()
            raise
        self._quiet, self._asked = 0.0, 0
        if not data and self._pipes and not self.first_words:
            # `>&2` closes standard output before the command says anything, and paramiko then ends it.
            self.first_words = self._pipes.read_stderr()
        if len(self.first_words) < MAX_GREETING_BYTES:
            self.first_words += data[:MAX_GREETING_BYTES]
        return data

    def send(self, data: bytes) -> int:
        try:
            sent: int = (self._pipes or self.beneath).send(data)
        except TimeoutError:
            self._stuck += self._timeout
            if self._stuck >= self._seconds:
                raise Silence(f"nothing could be sent for {self._seconds:g} s") from None
            raise
        self._stuck = 0.0
        return sent

    def describe_hangup(self) -> str:
        """Return what the other end, or the ProxyCommand to it, printed before it hung up."""
        output = self.first_words or (self._pipes.read_stderr() if self._pipes else b"")
        return to_safe_line(output.decode(errors="replace").strip(), MAX_GREETING_BYTES)

    def close(self) -> None:
        """Close the wrapped socket, which may be closed already."""
        with contextlib.suppress(EOFError, OSError, paramiko.SSHException):
            self.beneath.close()

    def _enable_quick_ack(self) -> None:
        """Turn off delayed TCP acknowledgements for the reads of the login.

        Until its first session, sshd holds a second message back until the first is acknowledged, which
        Linux delays by 40 ms. The kernel forgets this option again and again.
        """
        if self._quick_acks and isinstance(self.beneath, socket.socket) and hasattr(socket, "TCP_QUICKACK"):
            self._quick_acks -= 1
            with contextlib.suppress(OSError):
                self.beneath.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def _handle_read_timeout(self) -> None:
        """Count the silent time, send a keepalive if one is due, and raise `Silence` at the limit."""
        if self._ask is None:
            return
        self._quiet += self._timeout
        if self._quiet >= self._seconds:
            raise Silence(f"no answer for {self._seconds:g} s") from None
        if self._quiet >= (self._asked + 1) * self._seconds / KEEPALIVE_INTERVALS:
            self._asked += 1
            self._ask()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.beneath, name)


class _ProxyCommandPipes:
    """The pipes of a ProxyCommand. paramiko's own methods don't notice when the command ends, and wait for
    ever if it does not read."""

    def __init__(self, command: paramiko.ProxyCommand) -> None:
        self._command = command
        into, out = command.process.stdin, command.process.stdout
        assert into is not None
        assert out is not None
        self._into, self._out = into.fileno(), out.fileno()

    def read_stderr(self) -> bytes:
        """Return what is on standard error now, without waiting for its end: a child of the command can keep
        it open."""
        stderr = self._command.process.stderr
        assert stderr is not None
        return os.read(stderr.fileno(), MAX_GREETING_BYTES) if select.select([stderr], [], [], 1)[0] else b""

    def recv(self, size: int) -> bytes:
        if not select.select([self._out], [], [], self._command.timeout)[0]:
            raise TimeoutError
        return os.read(self._out, size)

    def send(self, data: bytes) -> int:
        if not select.select([], [self._into], [], self._command.timeout)[1]:
            raise TimeoutError
        return os.write(self._into, data[: select.PIPE_BUF])
