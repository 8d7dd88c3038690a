"""Sends several GET requests at once, and reads each answer when it is asked for. That takes one round
trip."""

from __future__ import annotations

import http.client
from collections import deque
from collections.abc import Iterable
from typing import Any

import requests

from .http import StreamAdapter


class _SharedFile:
    """The one buffered file of all answers, which outlasts each of them."""

    def __init__(self, stream: Any) -> None:
        self._file = stream.makefile("rb")

    def makefile(self, mode: str) -> _SharedFile:
        return self

    def close(self) -> None:
        """Stay open for the next answer."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)


class Pipeline:
    """Requests on one connection of an adapter's pool. Only one thread may use it, and must `close` it."""

    def __init__(self, paths: Iterable[str]) -> None:
        self._paths = deque(paths)
        self._pool: Any = None
        self._connection: Any = None

    def is_next(self, path: str) -> bool:
        return bool(self._paths) and self._paths[0] == path

    def read_next(self, adapter: StreamAdapter, prefix: str, seconds: float) -> requests.Response:
        """Return the next answer; the first call sends all paths, each behind ``prefix``. Raises
        `OSError`."""
        if self._connection is None:
            self._send_all(adapter, prefix, seconds)
        self._connection.sock.received = 0
        answer, response = http.client.HTTPResponse(self._file, method="GET"), requests.Response()
        try:
            answer.begin()
            response.status_code, response._content = answer.status, answer.read()
        except http.client.HTTPException as e:
            raise ConnectionError(f"no HTTP: {e!r}") from e
        self._paths.popleft()
        if not self._paths or answer.will_close:
            self.close(is_reusable=not answer.will_close)
        return response

    def _send_all(self, adapter: StreamAdapter, prefix: str, seconds: float) -> None:
        self._pool = adapter.pool
        self._connection = connection = self._pool._get_conn()
        if connection.sock is None:
            connection.connect()
        connection.sock.settimeout(seconds)
        lines = (f"GET {prefix}{path} HTTP/1.1\r\nHost: localhost\r\n\r\n" for path in self._paths)
        connection.sock.sendall("".join(lines).encode())
        self._file: Any = _SharedFile(connection.sock)

    def close(self, *, is_reusable: bool = False) -> None:
        """Give the connection back. It is closed if answers may still arrive."""
        connection, self._connection = self._connection, None
        self._paths.clear()
        if connection is not None:
            if not is_reusable:
                connection.close()
            self._pool._put_conn(connection)
