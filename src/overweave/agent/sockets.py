"""Linux's socket options that the socket module lacks, and what all programs do with sockets."""

from __future__ import annotations

import array
import contextlib
import errno
import socket
import struct

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from typing import Any

SO_ATTACH_FILTER, SO_RCVBUFFORCE = 26, 33
IP_MTU_DISCOVER, IP_PMTUDISC_DO = 10, 2
BUFFER_BYTES = 8 << 20


def error_name(error: OSError) -> str:
    return errno.errorcode.get(error.errno or errno.ETIMEDOUT, f"E{error.errno}")


def enlarge_buffer(sock: socket.socket) -> bool:
    """What a full socket drops looks like loss on the path. Returns whether it got `BUFFER_BYTES`:
    SO_RCVBUF alone gives 400 KB on most hosts, and SO_RCVBUFFORCE is refused in a user namespace."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_BYTES)
    try:
        sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
    except OSError:
        return False
    return True


def attach_filter(sock: socket.socket, program: Sequence[tuple[int, int, int, int]]) -> None:
    """Attach classic BPF. An instruction is (opcode, jump if true, jump if false, constant)."""
    code = array.array("B", b"".join(struct.pack("HBBI", *instruction) for instruction in program))
    sock.setsockopt(
        socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(program), code.buffer_info()[0])
    )


def received(sock: socket.socket, size: int = 65535) -> Iterator[tuple[bytes, Any]]:
    """The packets that wait in a socket, each with its sender."""
    with contextlib.suppress(OSError):
        while True:
            yield sock.recvfrom(size, socket.MSG_DONTWAIT)
