"""HTTP over any `Stream`: it forwards the engine's and the store's API inside ssh.

No request can take another path. Every version of requests asks `_SinglePoolManager` for its connections,
which has only these streams. This machine's environment (proxies, .netrc, certificates) is not read. And the
host name in the URLs can't exist, so a request on any other path would fail.
"""

from __future__ import annotations

import contextlib
import queue
from typing import Any

import paramiko
import requests.adapters
import urllib3
import urllib3.connection

from overweave.core.errors import WriteInDryRun
from overweave.core.protocols import Stream

from .calls import OpenStream

PLACEHOLDER_HOST = "inside-ssh.invalid"
"""The host of all URLs. RFC 6761 keeps names under it from ever being resolved."""
MAX_RESPONSE_BYTES = 32 << 20
"""Bytes of one answer. A list of a thousand images has 1 MiB."""


class EndlessAnswer(OSError):
    """Raised when an HTTP response exceeds `MAX_RESPONSE_BYTES`, which no real one does."""


class _QuietChannelFile(paramiko.ChannelFile):
    """A file over a stream that ignores errors from closing it during garbage collection.

    Closing can fail after an unanswered request, because Python may have collected the file's buffer
    first.
    """

    def __del__(self) -> None:
        with contextlib.suppress(ValueError, EOFError, OSError):
            self.close()


class SizeLimitedStream:
    """A stream for http.client that raises `EndlessAnswer` before an answer fills the memory."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self.received = 0

    def recv(self, size: int, /) -> bytes:
        data = self._stream.recv(size)
        self.received += len(data)
        if self.received > MAX_RESPONSE_BYTES:
            raise EndlessAnswer(f"an answer of more than {MAX_RESPONSE_BYTES} bytes")
        return data

    def close(self) -> None:
        """Close the stream, and ignore errors.

        The ssh connection may be closed already: Python closes a pool's connections when it collects the
        pool.
        """
        with contextlib.suppress(EOFError, OSError):
            self._stream.close()

    def makefile(self, *arguments: Any) -> paramiko.ChannelFile:
        # ChannelFile only needs an object that can receive and send.
        return _QuietChannelFile(self, *arguments)  # type: ignore[arg-type]

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


class _StreamConnection(urllib3.connection.HTTPConnection):
    """An HTTP connection that uses a stream in place of a socket."""

    def __init__(self, open_stream: OpenStream, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._open_stream = open_stream
        self._seconds = timeout

    def connect(self) -> None:
        stream = self._open_stream()
        stream.settimeout(self._seconds)
        self.sock = SizeLimitedStream(stream)

    def putrequest(self, *arguments: Any, **more: Any) -> None:
        """Begin a request, and reset the byte count that limits the size of its response."""
        if isinstance(self.sock, SizeLimitedStream):
            self.sock.received = 0
        super().putrequest(*arguments, **more)

    @property
    def dropped(self) -> bool:
        """Whether the other end hung up, as happens when the engine stops."""
        return self.sock is not None and (
            getattr(self.sock, "closed", False) or getattr(self.sock, "eof_received", False)
        )


class _StreamConnectionPool(urllib3.HTTPConnectionPool):
    """A pool of HTTP connections that use streams in place of sockets."""

    def __init__(self, open_stream: OpenStream, timeout: float) -> None:
        super().__init__("localhost", maxsize=4)
        self._open_stream = open_stream
        self._seconds = timeout

    def clone_empty(self) -> _StreamConnectionPool:
        """Return a new, empty pool with the same settings."""
        return _StreamConnectionPool(self._open_stream, self._seconds)

    def _new_conn(self) -> Any:
        return _StreamConnection(self._open_stream, self._seconds)

    def _get_conn(self, timeout: float | None = None) -> Any:
        """Return an idle connection or a new one. A connection whose peer hung up is closed first, so that it
        reconnects.

        urllib3's own method can't do that here: it needs a file descriptor to detect the hang-up.
        """
        try:
            connection = self.pool.get_nowait() if self.pool else None
        except queue.Empty:
            connection = None
        if connection is not None and connection.dropped:
            connection.close()
        return connection or self._new_conn()


class _SinglePoolManager:
    """A replacement for urllib3's PoolManager that gives every request the adapter's pool.

    It does not inherit from PoolManager, so that calling any other method fails instead of opening a
    direct connection.
    """

    def __init__(self, adapter: StreamAdapter) -> None:
        self._adapter = adapter

    def connection_from_host(self, *args: Any, **kwargs: Any) -> _StreamConnectionPool:
        """Return the adapter's only pool, whichever host is asked for."""
        return self._adapter.pool

    connection_from_url = connection_from_context = connection_from_host

    def clear(self) -> None:
        """Close the adapter's connection pool."""
        self._adapter.pool.close()


class StreamAdapter(requests.adapters.HTTPAdapter):
    """Sends every request of a session over streams that ``open_stream`` makes, kept open between calls."""

    def __init__(self, open_stream: OpenStream, *, timeout: float, is_dry_run: bool = False) -> None:
        self.pool = _StreamConnectionPool(open_stream, timeout)
        self._is_dry_run = is_dry_run
        super().__init__()

    def send(self, request: requests.PreparedRequest, *args: Any, **kwargs: Any) -> requests.Response:
        """Send a request. A dry run may only GET, by which engines, Consul and etcd change nothing."""
        if self._is_dry_run and request.method != "GET":
            # The query may have a value from the store.
            raise WriteInDryRun(f"send {request.method} {request.path_url.partition('?')[0]}")
        return super().send(request, *args, **kwargs)

    def init_poolmanager(self, *args: Any, **kwargs: Any) -> None:
        """Install a pool manager that gives every request this adapter's streams."""
        self.poolmanager = _SinglePoolManager(self)

    def proxy_manager_for(self, *args: Any, **kwargs: Any) -> Any:
        """Return the ordinary pool manager, so that no proxy is ever used."""
        return self.poolmanager

    def request_url(self, request: requests.PreparedRequest, proxies: Any) -> str:
        """Return only the path and query for the request line, ignoring proxies."""
        return str(request.path_url)

    def hang_up(self) -> None:
        """Close all open connections. The next request opens a new one."""
        old, self.pool = self.pool, self.pool.clone_empty()
        old.close()


class StreamSession(requests.Session):
    """An HTTP session that sends every request through one `StreamAdapter`, and ignores the environment's
    settings, such as proxies.

    The keyword arguments in ``more`` are passed on to the other base class of a subclass.
    """

    def __init__(self, adapter: StreamAdapter, **more: Any) -> None:
        self._adapter = adapter
        super().__init__(**more)

    def get_adapter(self, url: str | bytes) -> StreamAdapter:
        """Return the same stream adapter for every URL."""
        return self._adapter

    @property
    def trust_env(self) -> bool:
        return False

    @trust_env.setter
    def trust_env(self, wanted: bool) -> None:
        """Ignore the assignment that requests makes when it creates a session, so that the value stays
        false."""
