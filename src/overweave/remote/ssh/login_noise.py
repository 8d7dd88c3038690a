"""The output of a program, without what its login shell printed before.

A shell's start-up files may print something on the same stream, such as a greeting in ~/.bashrc. So the
shell prints a mark before it starts the program.
"""

from __future__ import annotations

from collections.abc import Callable
from secrets import token_hex
from typing import Any

import paramiko

from overweave.core.errors import OverweaveError

MAX_NOISE_BYTES = 1 << 16
"""How much output is read before the search for the mark is abandoned."""


def make_mark() -> str:
    """Return a random marker line that separates a login shell's greeting from a command's output.

    It ends in two backslashes, so that it also exposes shells that are not POSIX: fish turns them into one.
    """
    return rf"overweave-{token_hex(8)}\\"


def split_at_mark(data: bytes, mark: str) -> tuple[bytes, bytes | None]:
    """Return the bytes before and after the mark's line. The second value is None if there is no such
    line."""
    noise, found, rest = data.partition(f"{mark}\n".encode())
    return noise, rest if found else None


class NoiseSkippingStream:
    """A socket-like wrapper of an ssh channel that discards the login shell's greeting.

    - ``mark``: the marker line. All output up to it counts as the greeting.
    - ``without``: a function that builds an error from that output. Reading or writing raises this error if
      the marker does not come.
    """

    def __init__(
        self, channel: paramiko.Channel, mark: str, without: Callable[[bytes], OverweaveError]
    ) -> None:
        self._channel = channel
        self._mark = mark
        self._without = without
        self._seen: bytes | None = b""
        self._rest = b""

    def await_mark(self) -> None:
        """Discard the login shell's output up to the marker line that precedes the program's. Raises if the
        stream ends or prints too much without it."""
        while self._seen is not None:
            chunk = self._channel.recv(1 << 12)
            self._seen += chunk
            noise, rest = split_at_mark(self._seen, self._mark)
            if rest is not None:
                self._seen, self._rest = None, rest
            elif not chunk or len(self._seen) > MAX_NOISE_BYTES:
                raise self._without(noise)

    def recv(self, size: int, /) -> bytes:
        self.await_mark()
        if self._rest:
            piece, self._rest = self._rest[:size], self._rest[size:]
            return piece
        return self._channel.recv(size)

    def sendall(self, data: bytes, /) -> None:
        try:
            self._channel.sendall(data)
        except OSError:
            if self._channel.eof_received:
                # A shell that has ended without its mark has said why.
                self.await_mark()
            raise

    def __getattr__(self, name: str) -> Any:
        return getattr(self._channel, name)

    @property
    def eof_received(self) -> bool:
        """Whether the remote end has sent EOF and this wrapper holds no unread bytes."""
        return bool(self._channel.eof_received) and not self._rest
