"""Forwards a port of this machine to a host."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator
from socketserver import BaseRequestHandler, ThreadingTCPServer

from overweave.core.errors import OverweaveError, UsageError
from overweave.core.protocols import Stream

CHUNK = 1 << 16


class _Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    block_on_close = False


@contextlib.contextmanager
def local_port(port: int, connect: Callable[[], Stream]) -> Iterator[int]:
    """Forward a port of loopback over streams, and return its number. 0 chooses a free one.

    Raises `UsageError` if the port is taken.
    """

    class Forward(BaseRequestHandler):
        def handle(self) -> None:
            # If nothing listens on the host, the local end closes, as it would there.
            with contextlib.suppress(OverweaveError), contextlib.closing(connect()) as stream:
                stream.settimeout(None)
                _forward(self.request, stream)

    try:
        server = _Server(("127.0.0.1", port), Forward)
    except OSError as e:
        raise UsageError(
            f"local port {port}: {e.strerror}", hint="choose another with --port, or none"
        ) from e
    with server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.1}, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def _forward(local: socket.socket, stream: Stream) -> None:
    """Forward data in both directions until either end hangs up."""

    def up() -> None:
        with contextlib.suppress(OSError, EOFError):
            while data := local.recv(CHUNK):
                stream.sendall(data)
        with contextlib.suppress(OSError, EOFError):
            stream.close()

    threading.Thread(target=up, daemon=True).start()
    with contextlib.suppress(OSError, EOFError):
        while data := stream.recv(CHUNK):
            local.sendall(data)
    with contextlib.suppress(OSError):
        local.shutdown(socket.SHUT_RDWR)
