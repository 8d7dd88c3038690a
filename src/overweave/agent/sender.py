"""Sends probes from many network namespaces at once: SYNs, pings, datagrams and DNS queries.

Kernels answer SYNs and pings, and the sender's kernel resets a connection when the answer comes. So no
application accepts one, and no image needs a tool.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from .capture import ICMP, TCP, UDP, load_payload, mask, number_at, one_of, raw_socket
from .dns import HEADER, RECURSE, TYPE_A, TYPE_PTR, addresses_in, query
from .loop import Loop
from .namespaces import HOST, inside
from .netlink import open_socket
from .packets import IPV4_HEADER, IPV6_HEADER, PROBE_PORT, build_empty_datagram, echo_request, ip_payload
from .ping import ECHO_REPLY, SMALL
from .routing import route, route_connection
from .sockets import family_of, never_fragment, payloads, received
from .syn_probe import CLOSED, OPEN, RST, SYN, syn
from .syn_watch import RUN_BITS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

WAITS = (0.2, 0.3, 0.5)
"""After each try of a probe, as shares of the time that it waits."""
SECONDS = 1.5
REPLY = "reply"
TRUNCATED, PORT_UNREACHABLE = 2, 0x0303
RCODES = {0: "no address", 2: "SERVFAIL", 3: "NXDOMAIN", 5: "REFUSED"}
MOST_NAMESPACES, MOST_IN_ONE = 100, 100
"""Of one batch. A process may have only 1024 files, and a longer burst overflows the resolver's socket."""
SMALL_SYNS = 5
"""So many count as one probe. Each batch waits in full for those that a policy drops."""


class Probe(NamedTuple):
    """A SYN to ``port``; a ping without one; a DNS query if it has a ``name``.

    ``full``: as large as the route allows, and never fragmented. ``watch`` are namespaces in which its
    arrival is noticed. ``sequence`` is that of the SYN, 0 for any. ``by_tcp`` is for a query.
    ``by_udp``: an empty datagram in place of the SYN, over IPv4. If that is watched, no program gets it.
    """

    namespace: str
    address: str
    port: int = 0
    name: str = ""
    full: bool = False
    watch: tuple[str, ...] = ()
    sequence: int = 0
    by_tcp: bool = False
    by_udp: bool = False


class Answer:
    """``kind`` is `OPEN`, `CLOSED`, `REPLY`, or "" for none. ``error`` says why the probe could not be sent,
    or why a reply has no ``addresses``. It left from the address ``source`` with ``size`` bytes, and
    ``arrived`` in these of the watched namespaces, at these ports."""

    def __init__(self) -> None:
        self.kind = self.error = self.source = ""
        self.size = 0
        self.addresses: list[str] = []
        self.truncated = False
        self.arrived: dict[str, int] = {}


def send(probes: Iterable[Probe], seconds: float = SECONDS) -> dict[Probe, Answer]:
    """Equal probes are sent once."""
    answers = {probe: Answer() for probe in probes}
    for batch in batches(answers):
        with contextlib.ExitStack() as sockets:
            _Batch({probe: answers[probe] for probe in batch}, sockets).run(seconds)
    return answers


def batches(probes: Iterable[Probe]) -> Iterator[list[Probe]]:
    waiting = list(probes)
    while waiting:
        batch, later = [], []
        load: Counter[str] = Counter()
        for probe in waiting:
            new = [path for path in (probe.namespace, *probe.watch) if path not in load]
            full = len(load) + len(new) > MOST_NAMESPACES
            if full or load[probe.namespace] >= MOST_IN_ONE * SMALL_SYNS:
                later.append(probe)
            else:
                batch.append(probe)
                is_small = probe.port and not (probe.name or probe.full)
                load.update(dict.fromkeys(new, 0))
                load[probe.namespace] += 1 if is_small else SMALL_SYNS
        yield batch
        waiting = later


def watcher(family: int, run: int) -> socket.socket:
    """Gets the SYNs of a run that this namespace's firewall admits. Raises `OSError`."""
    ours = load_payload(13, 1) + one_of(SYN) + load_payload(4) + mask(RUN_BITS) + one_of(run)
    return raw_socket(family, TCP, ours)


def arrivals(sock: socket.socket, run: int) -> dict[int, int]:
    """For the number of each SYN that a `watcher` has got, the port at which it arrived."""
    return {number_at(header, 4, 4) - run: number_at(header, 2, 2) for header in payloads(sock)}


def _why(error: OSError) -> str:
    return (error.strerror or str(error)).lower()


class _Batch:
    """Sockets live only as long as a batch: one that stays open keeps a container's namespace alive."""

    def __init__(self, answers: dict[Probe, Answer], sockets: contextlib.ExitStack) -> None:
        self._answers, self._sockets, self._loop = answers, sockets, Loop()
        self._run = int.from_bytes(os.urandom(4), "big") & RUN_BITS
        self._numbered = list(answers)
        self._unanswered: dict[Probe, Callable[[], object]] = {}
        self._watchers: list[tuple[str, socket.socket]] = []

    def run(self, seconds: float) -> None:
        by_namespace: dict[str, dict[int, Probe]] = {}
        for number, probe in enumerate(self._numbered):
            by_namespace.setdefault(probe.namespace, {})[number] = probe
        for path, probes in by_namespace.items():
            try:
                with inside(path):
                    self._open_syns({n: p for n, p in probes.items() if p.port and not (p.name or p.by_udp)})
                    self._open_datagrams({n: p for n, p in probes.items() if p.by_udp})
                    self._open_pings({n: p for n, p in probes.items() if not p.port})
                    self._open_queries({n: p for n, p in probes.items() if p.name})
            except OSError as e:
                for probe in probes.values():
                    self._fail(probe, f"no socket in its network namespace: {_why(e)}")
        for path, family in {(path, family_of(p.address)) for p in self._answers for path in p.watch}:
            with contextlib.suppress(OSError), inside(path):
                self._watchers.append((path, self._keep(watcher(family, self._run))))
        for path in {path for probe in self._answers if probe.by_udp for path in probe.watch}:
            with contextlib.suppress(OSError), inside(path):
                self._watch_datagrams(path)
        self._send([share * seconds for share in WAITS])
        self._loop.run()
        for path, sock in self._watchers:
            for number, port in arrivals(sock, self._run).items():
                if number < len(self._numbered) and path in self._numbered[number].watch:
                    self._answers[self._numbered[number]].arrived[path] = port

    def _keep(self, sock: socket.socket) -> socket.socket:
        sock.setblocking(False)
        return self._sockets.enter_context(sock)

    def _send(self, waits: list[float]) -> None:
        """Each wait begins when all is sent. On a busy host, sending alone may take as long as the waits."""
        for probe, transmit in list(self._unanswered.items()):
            try:
                transmit()
            except OSError as e:
                if probe in self._unanswered:
                    self._answers[probe].error = _why(e)
        self._loop.after(waits[0], partial(self._send, waits[1:]) if waits[1:] else self._loop.stop)
        if not self._unanswered:
            self._loop.stop()

    def _fail(self, probe: Probe, why: str) -> None:
        self._answers[probe].error = why
        self._unanswered.pop(probe, None)

    def _answer(self, probe: Probe | None, kind: str) -> Answer | None:
        """Note the first answer to a probe."""
        if probe is None or not self._unanswered.pop(probe, None):
            return None
        answer = self._answers[probe]
        answer.kind, answer.error = kind, ""
        if not self._unanswered:
            self._loop.stop()
        return answer

    def _routed(self, probes: dict[int, Probe]) -> Iterator[tuple[int, Probe, Answer]]:
        with open_socket(socket.NETLINK_ROUTE) as routing:
            for number, probe in probes.items():
                answer = self._answers[probe]
                try:
                    answer.source, mtu = route(probe.address)
                    if probe.port and not probe.by_udp and ":" not in probe.address:
                        route_connection(routing, probe.address, probe.port)
                except OSError as e:
                    self._fail(probe, _why(e))
                else:
                    answer.size = mtu if probe.full else 0
                    yield number, probe, answer

    def _open_syns(self, probes: dict[int, Probe]) -> None:
        for family in {family_of(probe.address) for probe in probes.values()}:
            header = IPV4_HEADER if family == socket.AF_INET else IPV6_HEADER
            ports: list[int] = []
            packets: dict[Probe, bytes] = {}
            by_ends: dict[tuple[str, int, int], Probe] = {}
            of_family = {n: p for n, p in probes.items() if family_of(p.address) == family}
            for number, probe, answer in self._routed(of_family):
                target = probe.address, probe.port
                if not (port := next((port for port in ports if (*target, port) not in by_ends), 0)):
                    # A bound port belongs to no real connection, which the probe would disturb.
                    held = self._keep(socket.socket(family))
                    held.bind(("", 0))
                    ports.append(port := held.getsockname()[1])
                by_ends[(*target, port)] = probe
                sequence = probe.sequence or self._run + number
                packets[probe] = syn((answer.source, port), target, sequence, answer.size - header)
            raw = self._keep(raw_socket(family, TCP, load_payload(2, 2) + one_of(*ports), early=True))
            never_fragment(raw)
            self._loop.on_readable(raw, partial(self._read_syns, raw, by_ends))
            self._unanswered.update({p: partial(raw.sendto, packets[p], (p.address, 0)) for p in packets})

    def _read_syns(self, raw: socket.socket, by_ends: dict[tuple[str, int, int], Probe]) -> None:
        for packet, (sender, *_) in received(raw):
            header = ip_payload(packet) if raw.family == socket.AF_INET else packet
            # A bare ACK is of an old connection with these ports. The kernel resets that for the next try.
            if (flags := number_at(header, 13, 1)) & (SYN | RST):
                ends = sender, number_at(header, 0, 2), number_at(header, 2, 2)
                self._answer(by_ends.get(ends), OPEN if flags & SYN else CLOSED)

    def _open_datagrams(self, probes: dict[int, Probe]) -> None:
        if not probes:
            return
        # An ICMP error quotes the datagram from its byte 8 on, beginning with the IP header.
        tests = load_payload(0, 2) + one_of(PORT_UNREACHABLE) + load_payload(28, 2) + one_of(PROBE_PORT)
        errors = self._keep(raw_socket(socket.AF_INET, ICMP, tests, early=True))
        raw = self._keep(raw_socket(socket.AF_INET, UDP, one_of(), early=True))
        for _, probe, answer in self._routed(probes):
            packet = build_empty_datagram(
                answer.source, probe.address, probe.port, deliverable=not probe.watch
            )
            self._unanswered[probe] = partial(raw.sendto, packet, (probe.address, 0))
        by_target = {(probe.address, probe.port): probe for probe in probes.values()}

        def read() -> None:
            for packet, (sender, _) in received(errors):
                self._answer(by_target.get((sender, number_at(ip_payload(packet), 30, 2))), CLOSED)

        self._loop.on_readable(errors, read)

    def _watch_datagrams(self, path: str) -> None:
        raw = self._keep(raw_socket(socket.AF_INET, UDP, load_payload(0, 2) + one_of(PROBE_PORT)))
        expected = {(a.source, p.port): p for p, a in self._answers.items() if p.by_udp and path in p.watch}

        def read() -> None:
            for packet, (sender, _) in received(raw):
                port = number_at(ip_payload(packet), 2, 2)
                if answer := self._answer(expected.get((sender, port)), OPEN):
                    answer.arrived[path] = port

        self._loop.on_readable(raw, read)

    def _open_pings(self, probes: dict[int, Probe]) -> None:
        if not probes:
            return
        tests = load_payload(0, 1) + one_of(ECHO_REPLY) + load_payload(8) + one_of(self._run)
        raw = self._keep(raw_socket(socket.AF_INET, ICMP, tests, early=True))
        for number, probe, _ in self._routed(probes):
            packet = echo_request(struct.pack("!HI", number, self._run), SMALL, PROBE_PORT)
            self._unanswered[probe] = partial(raw.sendto, packet, (probe.address, 0))

        def read() -> None:
            for message in payloads(raw):
                self._answer(probes.get(number_at(message, 6, 2)), REPLY)

        self._loop.on_readable(raw, read)

    def _open_queries(self, probes: dict[int, Probe]) -> None:
        for address, port, by_tcp in {(p.address, p.port, p.by_tcp) for p in probes.values()}:
            asked = {
                n: p for n, p in probes.items() if (p.address, p.port, p.by_tcp) == (address, port, by_tcp)
            }
            sock = self._keep(
                socket.socket(family_of(address), socket.SOCK_STREAM if by_tcp else socket.SOCK_DGRAM)
            )
            if (code := sock.connect_ex((address, port))) not in (0, errno.EINPROGRESS):
                for probe in asked.values():
                    self._fail(probe, os.strerror(code).lower())
                continue
            read = partial(self._read_stream, bytearray()) if by_tcp else self._read_queries
            self._loop.on_readable(sock, partial(read, sock, asked))
            for number, probe in asked.items():
                kind = TYPE_PTR if probe.name.endswith(".in-addr.arpa") else TYPE_A
                packet = query(number, probe.name, RECURSE, kind)
                framed = struct.pack("!H", len(packet)) + packet if by_tcp else packet
                self._unanswered[probe] = partial(self._ask, sock, asked, framed)

    def _ask(self, sock: socket.socket, asked: dict[int, Probe], packet: bytes) -> None:
        try:
            sock.send(packet)
        except ConnectionRefusedError:
            # That is the answer to an earlier query, which the socket reports only once.
            self._refused(asked)

    def _refused(self, asked: dict[int, Probe]) -> None:
        for probe in self._unanswered.keys() & asked.values():
            # Only a container's resolver may be just starting, and only a datagram can be sent again.
            if probe.namespace == HOST or probe.by_tcp:
                self._answer(probe, "")
            self._answers[probe].error = "connection refused"

    def _read_queries(self, sock: socket.socket, asked: dict[int, Probe]) -> None:
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNREFUSED:
            self._refused(asked)
        for reply, _ in received(sock):
            self._take_reply(reply, asked)

    def _read_stream(self, unread: bytearray, sock: socket.socket, asked: dict[int, Probe]) -> None:
        chunk = b""
        with contextlib.suppress(OSError):
            chunk = sock.recv(1 << 16)
        if not chunk:
            self._loop.on_readable(sock, None)
            self._refused(asked)
        unread += chunk
        while len(unread) >= (end := 2 + int.from_bytes(unread[:2], "big")):
            self._take_reply(bytes(unread[2:end]), asked)
            del unread[:end]

    def _take_reply(self, reply: bytes, asked: dict[int, Probe]) -> None:
        if len(reply) >= HEADER and (answer := self._answer(asked.get(number_at(reply, 0, 2)), REPLY)):
            answer.addresses, answer.truncated = addresses_in(reply), bool(reply[2] & TRUNCATED)
            answer.error = "" if answer.addresses else RCODES.get(reply[3] & 15, "an error")
