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
from .exchange import CHUNK_BYTES, CONNECTION_ERRORS, close_on_error
from .login_noise import NoiseSkippingStream
from .relays import INSTALL_PERL, NO_RELAY, build_port_relay_line, parse_relay_error
from .transport import PROHIBITED, NotOpened


@dataclass(eq=False, repr=False)
class PortDialer:
    """Opens TCP connections that originate on a remote host, over ssh.

    - ``mark``: the line that a relay program on the host prints once it has connected.
    - ``transport``: returns the host's ssh transport.
    - ``session``: starts a shell line on the host, given the line and a description for error messages.
    """

    host: str
    mark: str
    transport: Callable[[], paramiko.Transport]
    session: Callable[[str, str], paramiko.Channel]
    _forwards: bool = True

    def stream(self, address: str, port: int) -> Stream:
        """Connect from the host to a TCP port, through sshd or, if that forbids forwarding, through a relay
        program."""
        if self._forwards:
            transport = self.transport()
            try:
                channel: paramiko.Channel = transport.open_channel(
                    "direct-tcpip", (address, port), ("127.0.0.1", 0), timeout=CONNECT_SECONDS
                )
            except CONNECTION_ERRORS as e:
                if not isinstance(e, NotOpened) or e.code != PROHIBITED:
                    raise self._make_connect_error(address, port, str(e)) from e
                # Hardened hosts have `AllowTcpForwarding no`.
                self._forwards = False
            else:
                channel.settimeout(CONNECT_SECONDS)
                return channel
        return self._connect_via_relay(address, port)

    def _connect_via_relay(self, address: str, port: int) -> Stream:
        """Connect to a port through a program on the host, instead of its sshd."""
        channel = self.session(
            build_port_relay_line(self.mark, address, port), f"connect to {address} port {port}"
        )
        channel.settimeout(CONNECT_SECONDS)
        stream = NoiseSkippingStream(
            channel,
            self.mark,
            lambda output: self._make_connect_error(address, port, parse_relay_error(output)),
        )
        with close_on_error(channel, lambda error: self._make_connect_error(address, port, str(error))):
            stream.await_mark()
        return stream

    def _make_connect_error(self, address: str, port: int, reason: str) -> ConnectionProblem:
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


class _ForwardingServer(ThreadingTCPServer):
    """The local TCP listener of a port forwarding, with one daemon thread for each connection."""

    allow_reuse_address = True
    daemon_threads = True
    block_on_close = False


@contextlib.contextmanager
def forward_local_port(port: int, connect: Callable[[], Stream]) -> Iterator[int]:
    """Listen on a local loopback port during the block, and forward each connection over a new stream from
    ``connect``. Yields the port's number; ``port`` 0 chooses a free one.

    Raises `UsageError` if the port is taken.
    """

    class Forward(BaseRequestHandler):
        """Forwards one local connection over a new stream."""

        def handle(self) -> None:
            # If nothing listens on the host, the local end closes, as it would there.
            with contextlib.suppress(OverweaveError), contextlib.closing(connect()) as stream:
                stream.settimeout(None)
                _forward_both_ways(self.request, stream)

    try:
        server = _ForwardingServer(("127.0.0.1", port), Forward)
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


def _forward_both_ways(local: socket.socket, stream: Stream) -> None:
    """Forward data in both directions until either end hangs up."""

    def copy_local_to_remote() -> None:
        with contextlib.suppress(OSError, EOFError):
            while data := local.recv(CHUNK_BYTES):
                stream.sendall(data)
        with contextlib.suppress(OSError, EOFError):
            stream.close()

    threading.Thread(target=copy_local_to_remote, daemon=True).start()
    with contextlib.suppress(OSError, EOFError):
        while data := stream.recv(CHUNK_BYTES):
            local.sendall(data)
    with contextlib.suppress(OSError):
        local.shutdown(socket.SHUT_RDWR)
