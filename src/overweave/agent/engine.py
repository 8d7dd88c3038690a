"""Asks the host's engine, and never starts it.

systemd starts a stopped engine for whoever connects to docker.socket, even while it is still stopping. So one
connection is kept open, and a new one is made only after systemd has said that the engine runs.
"""

from __future__ import annotations

import contextlib
import socket
from typing import TYPE_CHECKING, Any

from .commands import run
from .records import parse

if TYPE_CHECKING:
    from io import BufferedRWPair

SOCKET = "/var/run/docker.sock"


class EngineError(Exception):
    """The engine does not answer, or not as its API documents."""


class Engine:
    """Only one thread may use it at a time."""

    def __init__(self, seconds: float) -> None:
        """``seconds``: how long the engine may be silent."""
        self._seconds = seconds
        self._stream: BufferedRWPair | None = None

    def get(self, path: str) -> Any:
        """None if the engine has no such thing. Raises `EngineError`."""
        try:
            status, body = self._request(path)
            if status not in ("200", "404"):
                raise EngineError(f"the engine answers {status} to GET {path}")
            return parse(body) if status == "200" else None
        except (OSError, ValueError) as e:
            self._close()
            raise EngineError(f"the engine does not answer: {getattr(e, 'strerror', None) or e}") from e

    def _request(self, path: str) -> tuple[str, bytes]:
        if self._stream:
            # The engine may have restarted since the last request.
            with contextlib.suppress(ConnectionError):
                return _exchange(self._stream, path)
            self._close()
        with self._connect() as sock:
            self._stream = sock.makefile("rwb")
        return _exchange(self._stream, path)

    def stream(self, path: str) -> socket.socket:
        """A connection of its own, for an answer that does not end. Raises `EngineError`."""
        try:
            sock = self._connect()
            sock.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        except OSError as e:
            raise EngineError(f"the engine does not answer: {e.strerror or e}") from e
        return sock

    def _connect(self) -> socket.socket:
        if _would_be_started():
            raise EngineError("the engine does not run")
        with socket.socket(socket.AF_UNIX) as sock:
            sock.settimeout(self._seconds)
            sock.connect(SOCKET)
            return sock.dup()

    def _close(self) -> None:
        stream, self._stream = self._stream, None
        if stream:
            with contextlib.suppress(OSError):
                stream.close()


def _would_be_started() -> bool:
    try:
        shown = run("systemctl", "show", "-p", "ActiveState", "docker.socket", "docker.service").split()
    except OSError:
        return False
    states = [word.partition("=")[2] for word in shown]
    return states[:1] == ["active"] and states[1:] not in (["active"], ["reloading"])


def _exchange(stream: BufferedRWPair, path: str) -> tuple[str, bytes]:
    """The status and the body of the answer. Raises `OSError` and `ValueError`."""

    def line() -> str:
        if not (read := stream.readline()).endswith(b"\n"):
            raise ConnectionError("it has closed the connection")
        return read.decode("latin-1").strip().lower()

    stream.write(f"GET {path} HTTP/1.1\r\nHost: docker\r\n\r\n".encode())
    stream.flush()
    status = line()[9:12]
    headers = dict(header.partition(": ")[::2] for header in iter(line, ""))
    if headers.get("transfer-encoding") != "chunked":
        return status, stream.read(int(headers.get("content-length", 0)))
    chunks = []
    while size := int(line(), 16):
        chunks.append(stream.read(size))
        line()
    line()
    return status, b"".join(chunks)
