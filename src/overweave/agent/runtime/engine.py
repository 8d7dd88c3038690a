"""Asks the host's engine, and never starts it.

systemd starts a stopped engine for whoever connects to docker.socket, even while it is still stopping. So one
connection is kept open, and a new one is made only after systemd has said that the engine runs.
"""

from __future__ import annotations

import contextlib
import json
import re
import socket
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.commands import run_command
from overweave.agent.model.record_json import load_json_text

if TYPE_CHECKING:
    from collections.abc import Callable
    from io import BufferedRWPair

SOCKET = "/var/run/docker.sock"
NOT_RUNNING = "the engine does not run"


class EngineError(Exception):
    """The engine does not answer, or not as its API documents."""


class EngineClient:
    """A minimal client of the local Docker engine's API. Only one thread may use it at a time."""

    def __init__(self, seconds: float) -> None:
        """Create a client that connects on first use, with a socket timeout of ``seconds``."""
        self._seconds = seconds
        self._stream: BufferedRWPair | None = None

    def get(self, path: str) -> Any:
        """Return the decoded JSON at an API path, or None for a 404. Raises `EngineError`."""
        return self._get_decoded(path, load_json_text)

    def get_lines(self, path: str) -> list[Any]:
        """Return the decoded lines of JSON at an API path, such as past events. Raises `EngineError`."""
        return self._get_decoded(path, lambda body: [*map(load_json_text, body.splitlines())]) or []

    def _get_decoded(self, path: str, decode: Callable[[bytes], Any]) -> Any:
        try:
            status, body = self._get_with_reconnect(path)
            if status not in ("200", "404"):
                raise EngineError(f"the engine answers {status} to GET {path}")
            return decode(body) if status == "200" else None
        except (OSError, ValueError) as e:
            self._close()
            raise EngineError(f"the engine does not answer: {getattr(e, 'strerror', None) or e}") from e

    def post(self, path: str, body: object) -> str:
        """Send JSON to an API path. Return why the engine refuses it; "" if it does not. Raises
        `EngineError`."""
        try:
            # On a connection of its own, because a change can't be repeated if the old one has ended.
            with self._connect() as sock, sock.makefile("rwb") as stream:
                status, answer = _send_request(stream, "POST", path, json.dumps(body).encode())
            return "" if status.startswith("2") else str(load_json_text(answer).get("message") or status)
        except (OSError, ValueError) as e:
            raise EngineError(f"the engine does not answer: {getattr(e, 'strerror', None) or e}") from e

    def _get_with_reconnect(self, path: str) -> tuple[str, bytes]:
        if self._stream:
            # The engine may have restarted since the last request.
            with contextlib.suppress(ConnectionError):
                return _send_request(self._stream, "GET", path)
            self._close()
        with self._connect() as sock:
            self._stream = sock.makefile("rwb")
        return _send_request(self._stream, "GET", path)

    def stream(self, path: str) -> socket.socket:
        """Request an endless response, such as events, on a new connection, and return its socket. Raises
        `EngineError`."""
        try:
            sock = self._connect()
            sock.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        except OSError as e:
            raise EngineError(f"the engine does not answer: {e.strerror or e}") from e
        return sock

    def _connect(self) -> socket.socket:
        if _would_activate_engine():
            raise EngineError(NOT_RUNNING)
        with socket.socket(socket.AF_UNIX) as sock:
            sock.settimeout(self._seconds)
            sock.connect(SOCKET)
            return sock.dup()

    def _close(self) -> None:
        stream, self._stream = self._stream, None
        if stream:
            with contextlib.suppress(OSError):
                stream.close()


def shorten_start_error(error: str) -> str:
    """Return the error of a container's failed start in 300 characters. Its reason is at the end."""
    error = re.sub(r"([0-9a-f]{12})[0-9a-f]{52}", r"\1", error)
    return error if len(error) <= 300 else f"...{error[-297:]}"


def _would_activate_engine() -> bool:
    """Return whether connecting to docker.socket would make systemd start the engine."""
    try:
        shown = run_command(
            "systemctl", "show", "-p", "ActiveState", "docker.socket", "docker.service"
        ).split()
    except OSError:
        return False
    states = [word.partition("=")[2] for word in shown]
    return states[:1] == ["active"] and states[1:] not in (["active"], ["reloading"])


def _send_request(stream: BufferedRWPair, method: str, path: str, body: bytes = b"") -> tuple[str, bytes]:
    """Send a request, and return the response's status and body. Raises `OSError` and `ValueError`."""

    def read_line() -> str:
        if not (read := stream.readline()).endswith(b"\n"):
            raise ConnectionError("it has closed the connection")
        return read.decode("latin-1").strip().lower()

    content = f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n" if body else ""
    stream.write(f"{method} {path} HTTP/1.1\r\nHost: docker\r\n{content}\r\n".encode() + body)
    stream.flush()
    status = read_line()[9:12]
    headers = dict(header.partition(": ")[::2] for header in iter(read_line, ""))
    if headers.get("transfer-encoding") != "chunked":
        return status, stream.read(int(headers.get("content-length", 0)))
    chunks = []
    while size := int(read_line(), 16):
        chunks.append(stream.read(size))
        read_line()
    read_line()
    return status, b"".join(chunks)
