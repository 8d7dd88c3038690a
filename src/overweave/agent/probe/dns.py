"""Asks the engine's resolver for addresses, from the network namespace of a container."""

from __future__ import annotations

import socket
import struct
from functools import partial

from overweave.agent.linux.sockets import format_errno_name
from overweave.agent.model.docker_insides import RESOLVER_ADDRESS
from overweave.agent.runtime.loop import MAX_BURST, EventLoop

from .sending import send_each

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

RESOLVER = (RESOLVER_ADDRESS, 53)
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


class DnsSocket:
    """Sends DNS queries through a connected, non-blocking UDP or TCP socket, and reads the replies.

    - ``on_reply``: called with the query ID and the bytes of each reply.
    - ``on_refused``: called if the server's port is closed, or the connection ends.
    - ``max_burst``: the maximum number of UDP replies to read at a time.
    """

    def __init__(
        self,
        loop: EventLoop,
        sock: socket.socket,
        on_reply: Callable[[int, bytes], object],
        on_refused: Callable[[], object],
        max_burst: int = MAX_BURST,
    ) -> None:
        self._loop, self._socket, self._max_burst = loop, sock, max_burst
        self._on_reply, self._on_refused = on_reply, on_refused
        self._by_tcp = sock.type == socket.SOCK_STREAM
        self._unread = bytearray()
        loop.on_readable(sock, self.read_replies)

    def send_query(self, query: bytes) -> None:
        self._socket.send(struct.pack("!H", len(query)) + query if self._by_tcp else query)

    def read_replies(self) -> None:
        """Pass each waiting DNS reply, with its query ID, to the ``on_reply`` callback."""
        for reply in self._read_stream() if self._by_tcp else self._read_datagrams():
            if len(reply) >= HEADER_BYTES:
                self._on_reply(int.from_bytes(reply[:2], "big"), reply)

    def _read_datagrams(self) -> Iterator[bytes]:
        for _ in range(self._max_burst):
            try:
                yield self._socket.recv(1 << 16)
            except BlockingIOError:
                return
            except OSError as e:
                # The socket reports an ICMP error once, ahead of the replies that wait.
                if isinstance(e, ConnectionRefusedError):
                    self._on_refused()

    def _read_stream(self) -> Iterator[bytes]:
        """Yield the complete DNS replies received over TCP, and call ``on_refused`` if the connection has
        ended."""
        try:
            chunk = self._socket.recv(1 << 16)
        except OSError:
            chunk = b""
        if not chunk:
            self._loop.on_readable(self._socket, None)
            self._on_refused()
        self._unread += chunk
        while len(self._unread) >= (end := 2 + int.from_bytes(self._unread[:2], "big")):
            yield bytes(self._unread[2:end])
            del self._unread[:end]


class DnsLookups:
    """A batch of name lookups over UDP, as applications make them.

    Queries are repeated even after a negative answer: in a swarm, the name of a new container arrives with
    the next rounds of gossip.

    - ``names``: the names to resolve, by query ID.
    - ``seconds``: for how long queries are repeated.
    - ``kind``: the DNS record type to ask for.
    - ``addresses``: the first address found for each name, by query ID.
    - ``errors``: the errors that the lookups met, by query ID.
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
        self._dns = DnsSocket(loop, self._socket, self._record_reply, self._mark_pending_refused)
        retries = range(1, int(seconds / RETRY_SECONDS) + 1)
        for delay in (0, RETRY_SECONDS / 2, *(RETRY_SECONDS * retry for retry in retries)):
            loop.call_later(delay, self._send_pending_queries)

    def _send_pending_queries(self) -> None:
        queries = [(number, partial(self._dns.send_query, query)) for number, query in self.pending.items()]
        send_each(queries, self._record_send_error, self._dns.read_replies)

    def _record_send_error(self, number: int, error: OSError) -> None:
        self.errors[number] = format_errno_name(error)

    def _mark_pending_refused(self) -> None:
        """Record ECONNREFUSED as the error of every unresolved lookup."""
        self.errors.update(dict.fromkeys(self.pending, "ECONNREFUSED"))

    def _record_reply(self, number: int, reply: bytes) -> None:
        """Store the first address, or else the error, from the reply to the query with the ID ``number``."""
        if number not in self.pending:
            return
        if addresses := parse_answer_addresses(reply, self._kind):
            self.addresses[number] = addresses[0]
            del self.pending[number]
        else:
            self.errors[number] = f"rcode {reply[3] & 15}" if reply[3] & 15 else "no address"
