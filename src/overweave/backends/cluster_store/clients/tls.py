"""TLS over any `Stream` with a client certificate, for stores that require one."""

from __future__ import annotations

import ssl
import tempfile
from collections.abc import Callable
from typing import Any, TypeVar

from overweave.core.command import Secret
from overweave.core.protocols import Stream

CHUNK_BYTES = 1 << 16
T = TypeVar("T")


class TlsStream:
    """A TLS client connection over another stream, authenticated with a client certificate.

    ``identity`` has our key and certificate, and the CAs that we trust, in PEM.

    The server's name is not checked: the stream was opened on its own host. Raises `ssl.SSLError`, which is
    an `OSError`, if we don't trust the server or it refuses our certificate.
    """

    def __init__(self, stream: Stream, identity: Secret, *, seconds: float) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        # Python reads a key only from a file. This one has mode 600.
        with tempfile.NamedTemporaryFile("w", suffix=".pem") as file:
            file.write(identity.reveal())
            file.flush()
            context.load_cert_chain(file.name)
            context.load_verify_locations(file.name)
        self._stream = stream
        self._received, self._to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._received, self._to_send)
        stream.settimeout(seconds)
        try:
            self._run_tls_operation(self._tls.do_handshake)
        except BaseException:
            stream.close()
            raise

    def sendall(self, data: bytes, /) -> None:
        self._run_tls_operation(lambda: self._tls.write(data))

    def recv(self, size: int, /) -> bytes:
        try:
            return self._run_tls_operation(lambda: self._tls.read(size))
        except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
            return b""

    def _run_tls_operation(self, operation: Callable[[], T]) -> T:
        """Run a TLS handshake, read or write, and return its result. Encrypted bytes are exchanged over
        the underlying stream, and ``operation`` is retried, until it completes."""
        while True:
            try:
                result = operation()
            except ssl.SSLWantReadError:
                self._flush_outgoing()
                if data := self._stream.recv(CHUNK_BYTES):
                    self._received.write(data)
                else:
                    self._received.write_eof()
            else:
                self._flush_outgoing()
                return result

    def _flush_outgoing(self) -> None:
        """Send the buffered encrypted bytes over the underlying stream."""
        if self._to_send.pending:
            self._stream.sendall(self._to_send.read())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
