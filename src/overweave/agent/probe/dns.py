"""Asks the engine's resolver for addresses, from the network namespace of a container."""

from __future__ import annotations

import socket
import struct

from overweave.agent.linux.sockets import format_errno_name
from overweave.agent.runtime.loop import MAX_BURST, EventLoop

RESOLVER = ("127.0.0.11", 53)
HEADER_BYTES, TYPE_A, TYPE_AAAA, CLASS_IN, RECURSE = 12, 1, 28, 1, 0x0100
TYPE_PTR = 12
FAMILIES = {(TYPE_A, 4): socket.AF_INET, (TYPE_AAAA, 16): socket.AF_INET6}
TCP_SECONDS = 5
RETRY_SECONDS = 0.8


def build_dns_query(query_id: int, name: str, flags: int = 0, record_type: int = TYPE_A) -> bytes:
    labels = b"".join(
        bytes([len(label)]) + label for label in name.encode().split(b".") if 0 < len(label) < 64
    )
    return (
        struct.pack("!6H", query_id, flags, 1, 0, 0, 0) + labels + struct.pack("!xHH", record_type, CLASS_IN)
    )


def parse_answer_addresses(answer: bytes, record_type: int = TYPE_A) -> list[str]:
    """Return the addresses in the A or AAAA records of a DNS answer, as far as it can be parsed."""
    questions, records = struct.unpack_from("!HH", answer.ljust(HEADER_BYTES, b"\0"), 4)
    offset, addresses = HEADER_BYTES, []
    for index in range(questions + records):
        while offset < len(answer) and 0 < answer[offset] < 0xC0:
            offset += 1 + answer[offset]
        if offset + 5 > len(answer):
            break
        # A name ends with a zero byte, or with a pointer of two bytes.
        offset += 2 if answer[offset] else 1
        if index < questions:
            offset += 4
            continue
        kind, size = struct.unpack("!H6xH", answer[offset : offset + 10].ljust(10, b"\0"))
        offset += 10 + size
        if kind == record_type and (kind, size) in FAMILIES and offset <= len(answer):
            addresses.append(socket.inet_ntop(FAMILIES[kind, size], answer[offset - size : offset]))
    return addresses


def resolve_all(name: str) -> list[str]:
    """Return all addresses of a name, or none if the resolver fails. This uses TCP, because a datagram has
    room for only 30."""
    question = build_dns_query(1, name)
    with socket.socket() as sock, sock.makefile("rb") as stream:
        sock.settimeout(TCP_SECONDS)
        try:
            sock.connect(RESOLVER)
            sock.sendall(struct.pack("!H", len(question)) + question)
            return parse_answer_addresses(stream.read(int.from_bytes(stream.read(2), "big")))
        except OSError:
            return []


class DnsLookups:
    """A batch of name lookups over UDP, as applications make them. ``names``, ``addresses`` and ``errors``
    have the same keys.

    Queries are repeated for ``seconds``, even after a negative answer: in a swarm, the name of a new
    container arrives with the next rounds of gossip.
    """

    def __init__(self, loop: EventLoop, names: dict[int, str], seconds: float, kind: int = TYPE_A) -> None:
        self._kind = kind
        self.addresses: dict[int, str] = {}
        self.errors: dict[int, str] = {}
        self.pending = {
            number: build_dns_query(number, name, RECURSE, kind) for number, name in names.items()
        }
        try:
            self._socket = socket.socket(type=socket.SOCK_DGRAM)
            self._socket.setblocking(False)
            # Connected, so that nothing from others is taken for an answer.
            self._socket.connect(RESOLVER)
        except OSError as e:
            self.errors = dict.fromkeys(names, format_errno_name(e))
            return
        loop.on_readable(self._socket, self._receive_answers)
        retries = range(1, int(seconds / RETRY_SECONDS) + 1)
        for delay in (0, RETRY_SECONDS / 2, *(RETRY_SECONDS * retry for retry in retries)):
            loop.call_later(delay, self._send_pending_queries)

    def _send_pending_queries(self) -> None:
        for number, question in list(self.pending.items()):
            try:
                self._socket.send(question)
            except OSError as e:
                self.errors[number] = format_errno_name(e)
            # Or the answers to a burst overflow the socket.
            self._receive_answers()

    def _receive_answers(self) -> None:
        for _ in range(MAX_BURST):
            try:
                answer = self._socket.recv(4096)
            except ConnectionRefusedError as e:
                self.errors.update(dict.fromkeys(self.pending, format_errno_name(e)))
                return
            except OSError:
                return
            number = int.from_bytes(answer[:2], "big")
            if len(answer) < HEADER_BYTES or number not in self.pending:
                continue
            if addresses := parse_answer_addresses(answer, self._kind):
                self.addresses[number] = addresses[0]
                del self.pending[number]
            else:
                self.errors[number] = f"rcode {answer[3] & 15}" if answer[3] & 15 else "no address"
