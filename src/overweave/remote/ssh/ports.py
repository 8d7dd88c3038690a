"""Connects from a host to TCP ports, through its sshd or through a relay where that forwards none; and
forwards a local port there."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from socketserver import BaseRequestHandler, ThreadingTCPServer

import paramiko

from overweave.core.errors import ConnectionProblem, NoWayToPorts, OverweaveError, UsageError
from overweave.core.protocols import Stream

from .connect import CONNECT_SECONDS
from .exchange import BROKEN, CHUNK, closed_on_error
from .login_noise import AfterMark
from .relays import INSTALL_PERL, NO_RELAY, last_line, port_line
from .transport import PROHIBITED, NotOpened


@dataclass(eq=False, repr=False)
class Ports:
    """``session`` lets the login shell run a line, which errors call by the second argument."""

    host: str
    mark: str
    transport: Callable[[], paramiko.Transport]
    session: Callable[[str, str], paramiko.Channel]
    _forwards: bool = True

    def stream(self, address: str, port: int) -> Stream:
        if self._forwards:
            transport = self.transport()
            try:
                channel: paramiko.Channel = transport.open_channel(
                    "direct-tcpip", (address, port), ("127.0.0.1", 0), timeout=CONNECT_SECONDS
                )
            except BROKEN as e:
                if not isinstance(e, NotOpened) or e.code != PROHIBITED:
                    raise self._no_port(address, port, str(e)) from e
                # Hardened hosts have `AllowTcpForwarding no`.
                self._forwards = False
            else:
                channel.settimeout(CONNECT_SECONDS)
                return channel
        return self._relay(address, port)

    def _relay(self, address: str, port: int) -> Stream:
        """Connect to a port through a program on the host, instead of its sshd."""
        channel = self.session(port_line(self.mark, address, port), f"connect to {address} port {port}")
        channel.settimeout(CONNECT_SECONDS)
        stream = AfterMark(channel, self.mark, lambda said: self._no_port(address, port, last_line(said)))
        with closed_on_error(channel, lambda error: self._no_port(address, port, str(error))):
            stream.await_mark()
        return stream

    def _no_port(self, address: str, port: int, reason: str) -> ConnectionProblem:
        if reason == NO_RELAY:
            return NoWayToPorts(
                "its sshd forwards no ports, and it has neither Perl nor bash to do that instead",
                host=self.host,
                hint=f"{INSTALL_PERL}; or set `AllowTcpForwarding local` in its sshd_config, without "
                "`DisableForwarding`, and reload its sshd",
            )
        return ConnectionProblem(
            f"no connection to {address} port {port} from the host: {reason or 'no answer'}",
            host=self.host,
            hint="`ss -ltn` at that address shows what listens there",
        )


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
