"""Asks the engine's resolver for addresses, from the network namespace of a container."""

from __future__ import annotations

import socket
import struct

from .loop import BURST, Loop
from .sockets import error_name

RESOLVER = ("127.0.0.11", 53)
HEADER, TYPE_A, TYPE_AAAA, CLASS_IN, RECURSE = 12, 1, 28, 1, 0x0100
TYPE_PTR = 12
FAMILIES = {(TYPE_A, 4): socket.AF_INET, (TYPE_AAAA, 16): socket.AF_INET6}
TCP_SECONDS = 5
RETRY_SECONDS = 0.8


def query(number: int, name: str, flags: int = 0, kind: int = TYPE_A) -> bytes:
    labels = b"".join(
        bytes([len(label)]) + label for label in name.encode().split(b".") if 0 < len(label) < 64
    )
    return struct.pack("!6H", number, flags, 1, 0, 0, 0) + labels + struct.pack("!xHH", kind, CLASS_IN)


def addresses_in(answer: bytes, wanted: int = TYPE_A) -> list[str]:
    """The A or AAAA records of an answer, as far as it can be read."""
    questions, records = struct.unpack_from("!HH", answer.ljust(HEADER, b"\0"), 4)
    at, addresses = HEADER, []
    for index in range(questions + records):
        while at < len(answer) and 0 < answer[at] < 0xC0:
            at += 1 + answer[at]
        if at + 5 > len(answer):
            break
        # A name ends with a zero byte, or with a pointer of two bytes.
        at += 2 if answer[at] else 1
        if index < questions:
            at += 4
            continue
        kind, size = struct.unpack("!H6xH", answer[at : at + 10].ljust(10, b"\0"))
        at += 10 + size
        if kind == wanted and (kind, size) in FAMILIES and at <= len(answer):
            addresses.append(socket.inet_ntop(FAMILIES[kind, size], answer[at - size : at]))
    return addresses


def resolve_all(name: str) -> list[str]:
    """All addresses of a name, none if the resolver fails. By TCP: a datagram has room for only 30."""
    question = query(1, name)
    with socket.socket() as sock, sock.makefile("rb") as stream:
        sock.settimeout(TCP_SECONDS)
        try:
            sock.connect(RESOLVER)
            sock.sendall(struct.pack("!H", len(question)) + question)
            return addresses_in(stream.read(int.from_bytes(stream.read(2), "big")))
        except OSError:
            return []


class Lookups:
    """Resolves names by UDP, as applications do. ``names``, ``addresses`` and ``errors`` have the same keys.

    It asks again for ``seconds``, also after a no: in a swarm, the name of a new container comes with the
    next rounds of gossip.
    """

    def __init__(self, loop: Loop, names: dict[int, str], seconds: float, kind: int = TYPE_A) -> None:
        self._kind = kind
        self.addresses: dict[int, str] = {}
        self.errors: dict[int, str] = {}
        self.pending = {number: query(number, name, RECURSE, kind) for number, name in names.items()}
        try:
            self._socket = socket.socket(type=socket.SOCK_DGRAM)
            self._socket.setblocking(False)
            # Connected, so that nothing from others is taken for an answer.
            self._socket.connect(RESOLVER)
        except OSError as e:
            self.errors = dict.fromkeys(names, error_name(e))
            return
        loop.on_readable(self._socket, self._receive)
        retries = range(1, int(seconds / RETRY_SECONDS) + 1)
        for delay in (0, RETRY_SECONDS / 2, *(RETRY_SECONDS * retry for retry in retries)):
            loop.after(delay, self._ask)

    def _ask(self) -> None:
        for number, question in list(self.pending.items()):
            try:
                self._socket.send(question)
            except OSError as e:
                self.errors[number] = error_name(e)
            # Or the answers to a burst overflow the socket.
            self._receive()

    def _receive(self) -> None:
        for _ in range(BURST):
            try:
                answer = self._socket.recv(4096)
            except ConnectionRefusedError as e:
                self.errors.update(dict.fromkeys(self.pending, error_name(e)))
                return
            except OSError:
                return
            number = int.from_bytes(answer[:2], "big")
            if len(answer) < HEADER or number not in self.pending:
                continue
            if addresses := addresses_in(answer, self._kind):
                self.addresses[number] = addresses[0]
                del self.pending[number]
            else:
                self.errors[number] = f"rcode {answer[3] & 15}" if answer[3] & 15 else "no address"
