"""Asks the host's engine, and never starts it.

systemd starts a stopped engine for whoever connects to docker.socket, even while it is still stopping. So one
connection is kept open, and a new one is made only after systemd has said that the engine runs.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import socket
from typing import TYPE_CHECKING, Any

from overweave.agent.linux.commands import run_command
from overweave.agent.model.record_json import load_json_text

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

SOCKET = "/var/run/docker.sock"
NOT_RUNNING = "the engine does not run"


class EngineError(Exception):
    """The engine does not answer, or not as its API documents."""


class EngineConnection(http.client.HTTPConnection):
    """A connection to the engine's socket, which a request opens if it is closed."""

    def __init__(self, seconds: float) -> None:
        super().__init__("docker", timeout=seconds)

    def connect(self) -> None:
        if _would_activate_engine():
            raise EngineError(NOT_RUNNING)
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(SOCKET)

    def send_request(self, method: str, path: str, body: object = None) -> http.client.HTTPResponse:
        """Send a request, with JSON if it has a body, and return the response with its body unread."""
        content = None if body is None else json.dumps(body)
        self.request(method, path, content, {"Content-Type": "application/json"})
        return self.getresponse()

    @contextlib.contextmanager
    def closing_on_error(self) -> Iterator[None]:
        """Turn a failure into an `EngineError`, after which the next request connects anew."""
        try:
            yield
        except EngineError:
            self.close()
            raise
        except (OSError, ValueError, http.client.HTTPException) as e:
            self.close()
            has_ended = isinstance(e, (http.client.RemoteDisconnected, http.client.IncompleteRead))
            reason = "it has closed the connection" if has_ended else getattr(e, "strerror", None) or e
            raise EngineError(f"the engine does not answer: {reason}") from e


class EngineClient:
    """A minimal client of the local Docker engine's API. Only one thread may use it at a time."""

    def __init__(self, seconds: float) -> None:
        """Create a client that connects on first use, with a socket timeout of ``seconds``."""
        self._seconds = seconds
        self._connection = EngineConnection(seconds)

    def get(self, path: str) -> Any:
        """Return the decoded JSON at an API path, or None for a 404. Raises `EngineError`."""
        return self._get_decoded(path, load_json_text)

    def get_lines(self, path: str) -> list[Any]:
        """Return the decoded lines of JSON at an API path, such as past events. Raises `EngineError`."""
        return self._get_decoded(path, lambda body: [*map(load_json_text, body.splitlines())]) or []

    def _get_decoded(self, path: str, decode: Callable[[bytes], Any]) -> Any:
        with self._connection.closing_on_error():
            response = self._get_with_reconnect(path)
            body = response.read()
            if response.status == 200:
                return decode(body)
        if response.status != 404:
            raise EngineError(f"the engine answers {response.status} to GET {path}")
        return None

    def _get_with_reconnect(self, path: str) -> http.client.HTTPResponse:
        if self._connection.sock:
            # The engine may have restarted since the last request.
            with contextlib.suppress(ConnectionError):
                return self._connection.send_request("GET", path)
            self._connection.close()
        return self._connection.send_request("GET", path)

    def post(self, path: str, body: object) -> str:
        """Send JSON to an API path. Return why the engine refuses it; "" if it does not. Raises
        `EngineError`."""
        # On a connection of its own, because a change can't be repeated if the old one has ended.
        with contextlib.closing(EngineConnection(self._seconds)) as own, own.closing_on_error():
            return _read_refusal(own.send_request("POST", path, body))

    def put(self, path: str, chunks: Iterable[bytes]) -> str:
        """Send an archive to an API path. Return why the engine refuses it; "" if it does not. Raises
        `EngineError`."""
        with contextlib.closing(EngineConnection(self._seconds)) as own, own.closing_on_error():
            own.request("PUT", path, chunks, {"Content-Type": "application/x-tar"})
            return _read_refusal(own.getresponse())

    def stream(self, path: str) -> socket.socket:
        """Request an endless response, such as events, on a new connection, and return its socket. Raises
        `EngineError`. Callers poll the socket, so no reader may wait for the head, or buffer what follows."""
        own = EngineConnection(self._seconds)
        with own.closing_on_error():
            own.send(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        return own.sock


def _read_refusal(response: http.client.HTTPResponse) -> str:
    status, answer = response.status, response.read()
    return "" if 200 <= status < 300 else str(load_json_text(answer).get("message") or status)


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
