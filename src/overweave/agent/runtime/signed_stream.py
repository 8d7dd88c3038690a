"""The signed stream in which one host tells another of its containers."""

from __future__ import annotations

import errno
import hashlib
import hmac
import struct
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

NONCE_BYTES, MAC_BYTES = 16, 32
LIST_HEADER = struct.Struct(f"!I{MAC_BYTES}s")
MAX_LIST_BYTES = 4 << 20
"""The size limit of a list, which has room for 20,000 containers."""
KEEP_LIST_SECONDS = 60.0
"""How long a peer's list is kept after it closes or refuses the connection. Such a host is alive, and so are
its containers."""
HOST_ALIVE_ERRNOS = (0, errno.ECONNREFUSED, errno.ECONNRESET, errno.EPIPE)


def compute_hmac(key: bytes, purpose: bytes, publisher: int, *parts: bytes) -> bytes:
    """Return the HMAC-SHA256 of the message type ``purpose``, the host number ``publisher`` and the
    ``parts``.

    They are joined without separators, which is safe because each message type has parts of fixed sizes.
    """
    return hmac.digest(key, b"".join((purpose, struct.pack("!H", publisher), *parts)), "sha256")


class SignedListStream:
    """A signer or verifier of the container lists that one host sends to another on one connection. Each side
    has its own instance."""

    def __init__(self, key: bytes, publisher: int, challenge: bytes, nonce: bytes) -> None:
        self.key = key
        self._sign = partial(compute_hmac, key, b"list", publisher, challenge, nonce)
        self._count = 0
        self._buffer = bytearray()

    def _compute_next_mac(self, body: bytes) -> bytes:
        """Return the HMAC of the next message, which covers its position in the stream to prevent replays."""
        self._count += 1
        return self._sign(struct.pack("!Q", self._count), hashlib.sha256(body).digest())

    def build_frame(self, body: bytes) -> bytes:
        """Return an encoded container list with its size and HMAC in front."""
        return LIST_HEADER.pack(len(body), self._compute_next_mac(body)) + body

    def read(self, chunk: bytes) -> Iterator[bytes]:
        """Buffer received bytes, and yield each container list that is now complete. Raises `ValueError` for
        a wrong HMAC or an oversized list."""
        self._buffer += chunk
        while len(self._buffer) >= LIST_HEADER.size:
            size, mac = LIST_HEADER.unpack_from(self._buffer)
            if size > MAX_LIST_BYTES:
                raise ValueError(f"its list has more than {MAX_LIST_BYTES >> 20} MiB")
            if len(self._buffer) < LIST_HEADER.size + size:
                return
            body = bytes(self._buffer[LIST_HEADER.size : LIST_HEADER.size + size])
            del self._buffer[: LIST_HEADER.size + size]
            if not hmac.compare_digest(mac, self._compute_next_mac(body)):
                raise ValueError("it has another key, or another slice")
            yield body
