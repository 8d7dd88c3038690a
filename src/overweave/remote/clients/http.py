"""HTTP over any `Stream`: it carries the APIs of engines and stores inside ssh.

A request can't go anywhere else: it follows no redirect, and ignores this machine's proxies and .netrc.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import json
import queue
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from overweave.core.errors import ConnectionProblem, EngineError, StoreError
from overweave.core.frozen import frozen
from overweave.core.protocols import Json, Record, Recorder, Stream

OpenStream = Callable[[], Stream]
ANSWER_LIMIT = 32 << 20
"""Bytes of one answer. A list of a thousand images has 1 MiB."""
CHUNK = 1 << 16
MOST_IDLE = 4
"""Connections that stay open between requests. Each takes one of the few sessions that sshd allows."""


@contextlib.contextmanager
def recorded(record: Recorder, host: str, what: str) -> Iterator[None]:
    """Record how long an API call took, and how it ended."""
    started, outcome = time.monotonic(), "broke off"
    try:
        yield
        outcome = "done"
    except (EngineError, StoreError, ConnectionProblem) as e:
        status = e.status if isinstance(e, EngineError) else 0
        outcome = f"status {status}: {e.message}" if status else e.message
        raise
    finally:
        record(Record(host, what, time.monotonic() - started, outcome))


@frozen
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def ok(self) -> bool:
        return self.status < 300 or self.status == http.client.NOT_MODIFIED

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace").strip()

    def json(self) -> Json:
        return json.loads(self.text)


class ErrorStatus(Exception):
    """The server answered with an error."""

    def __init__(self, response: Response) -> None:
        self.response = response


class EndlessAnswer(OSError):
    """The answer is longer than any real one."""


class Http:
    """Any thread may use it. ``open_stream`` makes its connections, which stay open between requests."""

    def __init__(self, open_stream: OpenStream) -> None:
        self._open_stream = open_stream
        self._idle: queue.LifoQueue[Stream] = queue.LifoQueue(MOST_IDLE)

    def request(
        self,
        method: str,
        path: str,
        query: Mapping[str, object] | None = None,
        body: Mapping[str, Json] | list[Json] | bytes | Iterator[bytes] | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        seconds: float | None,
    ) -> Response:
        """A ``body`` that is a mapping or a list is sent as JSON. ``seconds``: how long the server may stay
        silent. Raises `ErrorStatus`, `OSError`, `EOFError`, and the errors of ``open_stream``."""
        headers = dict(headers or {})
        if isinstance(body, Mapping | list):
            body, headers["Content-Type"] = json.dumps(body).encode(), "application/json"
        target = quote(path, safe="/:") + (f"?{urlencode(query, doseq=True)}" if query else "")
        idle = self._idle
        stream = _take(idle) or self._open_stream()
        with contextlib.ExitStack() as unless_kept:
            unless_kept.callback(_close, stream)
            stream.settimeout(seconds)
            response, reusable = _exchange(stream, method, target, body, headers)
            if reusable and idle is self._idle:
                with contextlib.suppress(queue.Full):
                    idle.put_nowait(stream)
                    unless_kept.pop_all()
        if not response.ok:
            raise ErrorStatus(response)
        return response

    def hang_up(self) -> None:
        """Close all connections; those in use after their answers. The next request opens a new one."""
        idle, self._idle = self._idle, queue.LifoQueue(MOST_IDLE)
        while stream := _take(idle):
            _close(stream)

    # A client of a store lives for a few calls, and its host would keep the connection for the whole run.
    __del__ = hang_up


def _take(idle: queue.LifoQueue[Stream]) -> Stream | None:
    """An idle connection whose other end has not hung up, as an engine does when it stops."""
    with contextlib.suppress(queue.Empty):
        while True:
            stream = idle.get_nowait()
            if not (getattr(stream, "closed", False) or getattr(stream, "eof_received", False)):
                return stream
            _close(stream)
    return None


def _close(stream: Stream) -> None:
    # The ssh connection may be closed already.
    with contextlib.suppress(EOFError, OSError):
        stream.close()


def _exchange(
    stream: Stream, method: str, target: str, body: bytes | Iterable[bytes] | None, headers: Mapping[str, str]
) -> tuple[Response, bool]:
    """The response, and whether the stream can take another request."""
    connection = http.client.HTTPConnection("localhost")
    connection.sock = _Socket(stream)
    try:
        connection.request(method, target, body, headers)
        with connection.getresponse() as answer:
            # In pieces: a single read would allocate whatever length the server claims.
            content = b"".join(iter(lambda: answer.read(CHUNK), b""))
    except http.client.HTTPException as e:
        raise ConnectionError(f"no HTTP answer: {type(e).__name__}") from e
    if answer.length:
        raise EOFError("the answer broke off")
    return Response(answer.status, answer.headers, content), not answer.will_close


class _Socket(io.RawIOBase):
    """A stream as http.client's socket for one request. Closing it leaves the stream open."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._received = 0
        self.sendall = stream.sendall

    def makefile(self, mode: str) -> io.BufferedReader[_Socket]:
        return io.BufferedReader(_Socket(self._stream), CHUNK)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._stream.recv(len(buffer))
        self._received += len(data)
        if self._received > ANSWER_LIMIT:
            raise EndlessAnswer(f"an answer of more than {ANSWER_LIMIT} bytes")
        buffer[: len(data)] = data
        return len(data)
