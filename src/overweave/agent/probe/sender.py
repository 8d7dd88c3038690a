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

from overweave.agent.linux.capture import (
    ICMP,
    TCP,
    UDP,
    load_payload,
    match_one_of,
    open_ipv6_mtu_listener,
    open_raw_socket,
    read_big_endian,
)
from overweave.agent.linux.namespaces import HOST_NAMESPACE, enter_namespace
from overweave.agent.linux.netlink import open_netlink_socket
from overweave.agent.linux.packets import (
    IPV4_HEADER,
    IPV6_HEADER,
    PROBE_PORT,
    build_empty_datagram,
    strip_ipv4_header,
)
from overweave.agent.linux.routing import check_tcp_route, find_source_and_mtu
from overweave.agent.linux.sockets import (
    disable_fragmentation,
    get_address_family,
    read_pending_packets,
    read_pending_payloads,
)
from overweave.agent.runtime.loop import EventLoop

from .dns import RECURSE, TYPE_A, TYPE_PTR, DnsSocket, build_dns_query, parse_answer_addresses
from .icmp import ECHO_REPLY, SMALL_PING_BYTES, EchoSocket
from .sending import send_with_retries
from .syn import CLOSED, OPEN, RUN_ID_MASK, SynSocket, open_syn_watcher, reserve_source_port

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

WAIT_SHARES = (0.2, 0.3, 0.5)
"""The wait after each try of a probe, as a share of its timeout."""
PROBE_TIMEOUT_SECONDS = 1.5
REPLY = "reply"
TRUNCATED, PORT_UNREACHABLE = 2, 0x0303
RCODES = {0: "no address", 2: "SERVFAIL", 3: "NXDOMAIN", 5: "REFUSED"}
MAX_BATCH_NAMESPACES, MAX_PROBES_PER_NAMESPACE = 100, 100
"""Of one batch. A process may have only 1024 files, and a longer burst overflows the resolver's socket."""
MAX_DNS_BURST = 4096
"""Far more replies than a batch asks for, so that all that have come are read before its timeout ends it."""
SMALL_SYNS_PER_PROBE = 5
"""How many small SYNs count as one probe towards a batch's limit. Each batch waits its full timeout for those
that a policy drops."""


class Probe(NamedTuple):
    """One test packet to send from a network namespace: a TCP SYN, a ping, a DNS query or a UDP datagram.

    - ``port``: the port to which a SYN is sent; 0 for a ping.
    - ``name``: a name to look up, which makes the probe a DNS query; "" for other probes.
    - ``full``: whether the packet is as large as the route allows, and never fragmented.
    - ``watch``: the network namespaces in which the packet's arrival is detected.
    - ``sequence``: the SYN's sequence number; 0 for any.
    - ``by_tcp``: whether a DNS query is sent over TCP.
    - ``by_udp``: whether an empty UDP datagram is sent in place of the SYN, over IPv4. If its arrival is
      watched, no program receives it.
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


class ProbeAnswer:
    """What happened to one probe packet.

    - ``kind``: the type of answer, `OPEN`, `CLOSED` or `REPLY`; "" if none came.
    - ``error``: why the probe could not be sent, or why a DNS reply has no addresses.
    - ``source``: the address from which the probe left.
    - ``size``: the probe's size in bytes.
    - ``ttl``: the TTL with which the answer to an IPv4 SYN or ping arrived.
    - ``addresses``: the addresses in a DNS reply.
    - ``truncated``: whether the DNS reply is marked as truncated.
    - ``arrived``: for each watched network namespace that the probe reached, the port at which it arrived.
    """

    def __init__(self) -> None:
        self.kind = self.error = self.source = ""
        self.size = self.ttl = 0
        self.addresses: list[str] = []
        self.truncated = False
        self.arrived: dict[str, int] = {}


def send_probes(probes: Iterable[Probe], seconds: float = PROBE_TIMEOUT_SECONDS) -> dict[Probe, ProbeAnswer]:
    """Send the probes in batches, waiting up to ``seconds`` for each batch, and return each probe's answer.
    Equal probes are sent once."""
    answers = {probe: ProbeAnswer() for probe in probes}
    for batch in split_into_batches(answers):
        with contextlib.ExitStack() as sockets:
            _ProbeBatch({probe: answers[probe] for probe in batch}, sockets).run(seconds)
    return answers


def split_into_batches(probes: Iterable[Probe]) -> Iterator[list[Probe]]:
    """Yield batches of probes that stay within the limits on namespaces, and on probes per namespace."""
    waiting = list(probes)
    while waiting:
        batch, later = [], []
        load: Counter[str] = Counter()
        for probe in waiting:
            new_namespaces = [path for path in (probe.namespace, *probe.watch) if path not in load]
            is_full = len(load) + len(new_namespaces) > MAX_BATCH_NAMESPACES
            if is_full or load[probe.namespace] >= MAX_PROBES_PER_NAMESPACE * SMALL_SYNS_PER_PROBE:
                later.append(probe)
            else:
                batch.append(probe)
                is_small = probe.port and not (probe.name or probe.full)
                load.update(dict.fromkeys(new_namespaces, 0))
                load[probe.namespace] += 1 if is_small else SMALL_SYNS_PER_PROBE
        yield batch
        waiting = later


def read_syn_arrivals(sock: socket.socket, run: int) -> dict[int, int]:
    """Return the destination port of each SYN probe that a socket from `open_syn_watcher` captured. The key
    is the probe's number: its TCP sequence number minus the id ``run``."""
    return {
        read_big_endian(header, 4, 4) - run: read_big_endian(header, 2, 2)
        for header in read_pending_payloads(sock)
    }


def _describe_os_error(error: OSError) -> str:
    return (error.strerror or str(error)).lower()


class _ProbeBatch:
    """A set of probes that are sent and awaited together.

    Sockets live only as long as a batch: one that stays open keeps a container's namespace alive.
    """

    def __init__(self, answers: dict[Probe, ProbeAnswer], sockets: contextlib.ExitStack) -> None:
        self._answers, self._sockets, self._loop = answers, sockets, EventLoop()
        self._run = int.from_bytes(os.urandom(4), "big") & RUN_ID_MASK
        self._numbered = list(answers)
        self._unanswered: dict[Probe, Callable[[], object]] = {}
        self._watchers: list[tuple[str, socket.socket]] = []

    def run(self, seconds: float) -> None:
        """Open the sockets, send the probes with retries, and fill in their answers."""
        by_namespace: dict[str, dict[int, Probe]] = {}
        for number, probe in enumerate(self._numbered):
            by_namespace.setdefault(probe.namespace, {})[number] = probe
        for path, probes in by_namespace.items():
            try:
                with enter_namespace(path):
                    self._prepare_syn_probes(
                        {n: p for n, p in probes.items() if p.port and not (p.name or p.by_udp)}
                    )
                    self._prepare_udp_probes({n: p for n, p in probes.items() if p.by_udp})
                    self._prepare_pings({n: p for n, p in probes.items() if not p.port})
                    self._prepare_dns_queries({n: p for n, p in probes.items() if p.name})
            except OSError as e:
                for probe in probes.values():
                    self._mark_unsendable(
                        probe, f"no socket in its network namespace: {_describe_os_error(e)}"
                    )
        for path, family in {
            (path, get_address_family(p.address)) for p in self._answers for path in p.watch
        }:
            with contextlib.suppress(OSError), enter_namespace(path):
                self._watchers.append((path, self._register_socket(open_syn_watcher(family, self._run))))
        for path in {path for probe in self._answers if probe.by_udp for path in probe.watch}:
            with contextlib.suppress(OSError), enter_namespace(path):
                self._watch_datagrams(path)
        waits = [share * seconds for share in WAIT_SHARES]
        send_with_retries(self._loop, self._unanswered, waits, self._record_send_error)
        for path, sock in self._watchers:
            for number, port in read_syn_arrivals(sock, self._run).items():
                if number < len(self._numbered) and path in self._numbered[number].watch:
                    self._answers[self._numbered[number]].arrived[path] = port

    def _register_socket(self, sock: socket.socket) -> socket.socket:
        """Make a socket non-blocking, and close it when the batch ends."""
        sock.setblocking(False)
        return self._sockets.enter_context(sock)

    def _record_send_error(self, probe: Probe, error: OSError) -> None:
        if probe in self._unanswered:
            self._answers[probe].error = _describe_os_error(error)

    def _mark_unsendable(self, probe: Probe, reason: str) -> None:
        """Record why a probe can't be sent, and stop waiting for its answer."""
        self._answers[probe].error = reason
        self._unanswered.pop(probe, None)

    def _record_answer(self, probe: Probe | None, kind: str, ttl: int = 0) -> ProbeAnswer | None:
        """Record and return the first answer to a probe. Return None for an unknown probe or a later
        answer."""
        if probe is None or not self._unanswered.pop(probe, None):
            return None
        answer = self._answers[probe]
        answer.kind, answer.error, answer.ttl = kind, "", ttl
        if not self._unanswered:
            self._loop.stop()
        return answer

    def _select_routable(self, probes: dict[int, Probe]) -> Iterator[tuple[int, Probe, ProbeAnswer]]:
        """Yield the probes that have a route, with their source address and size recorded. Mark the others as
        failed."""
        with open_netlink_socket(socket.NETLINK_ROUTE) as routing:
            for number, probe in probes.items():
                answer = self._answers[probe]
                try:
                    answer.source, mtu = find_source_and_mtu(probe.address)
                    if probe.port and not probe.by_udp and ":" not in probe.address:
                        check_tcp_route(routing, probe.address, probe.port)
                except OSError as e:
                    self._mark_unsendable(probe, _describe_os_error(e))
                else:
                    answer.size = mtu if probe.full else 0
                    yield number, probe, answer

    def _prepare_syn_probes(self, probes: dict[int, Probe]) -> None:
        """Open raw TCP sockets in the current namespace, reserve source ports, and queue the SYNs for
        sending."""
        for family in {get_address_family(probe.address) for probe in probes.values()}:
            header = IPV4_HEADER if family == socket.AF_INET else IPV6_HEADER
            ports: list[int] = []
            source_ports: dict[int, int] = {}
            used_ends: set[tuple[str, int, int]] = set()
            family_probes = {n: p for n, p in probes.items() if get_address_family(p.address) == family}
            for number, probe, _ in self._select_routable(family_probes):
                target = probe.address, probe.port
                if not (port := next((port for port in ports if (*target, port) not in used_ends), 0)):
                    ports.append(port := reserve_source_port(self._sockets, family))
                used_ends.add((*target, port))
                source_ports[number] = port
            raw = self._register_socket(
                open_raw_socket(family, TCP, load_payload(2, 2) + match_one_of(*ports), before_traffic=True)
            )
            disable_fragmentation(raw)
            if family == socket.AF_INET6 and any(probe.full for probe in family_probes.values()):
                self._register_socket(open_ipv6_mtu_listener(TCP))
            syns = self._await_syn_answers(raw, probes)
            for number, port in source_ports.items():
                probe = probes[number]
                answer, sequence = self._answers[probe], probe.sequence or self._run + number
                self._unanswered[probe] = syns.prepare_probe(
                    number, (answer.source, port), (probe.address, probe.port), sequence, answer.size - header
                )

    def _await_syn_answers(self, raw: socket.socket, probes: dict[int, Probe]) -> SynSocket:
        syns: SynSocket = SynSocket(raw, lambda n, kind: self._record_answer(probes[n], kind, syns.ttl))
        self._loop.on_readable(raw, syns.read_answers)
        return syns

    def _prepare_udp_probes(self, probes: dict[int, Probe]) -> None:
        """Queue the empty datagrams for sending, and listen for ICMP "port unreachable" answers."""
        if not probes:
            return
        # An ICMP error quotes the datagram from its byte 8 on, beginning with the IP header.
        tests = (
            load_payload(0, 2)
            + match_one_of(PORT_UNREACHABLE)
            + load_payload(28, 2)
            + match_one_of(PROBE_PORT)
        )
        errors = self._register_socket(open_raw_socket(socket.AF_INET, ICMP, tests, before_traffic=True))
        raw = self._register_socket(open_raw_socket(socket.AF_INET, UDP, match_one_of(), before_traffic=True))
        for _, probe, answer in self._select_routable(probes):
            packet = build_empty_datagram(
                answer.source, probe.address, probe.port, deliverable=not probe.watch
            )
            self._unanswered[probe] = partial(raw.sendto, packet, (probe.address, 0))
        by_target = {(probe.address, probe.port): probe for probe in probes.values()}

        def read_port_unreachables() -> None:
            for packet, (sender, _) in read_pending_packets(errors):
                self._record_answer(
                    by_target.get((sender, read_big_endian(strip_ipv4_header(packet), 30, 2))), CLOSED
                )

        self._loop.on_readable(errors, read_port_unreachables)

    def _watch_datagrams(self, path: str) -> None:
        """Record which UDP probes arrive in the current namespace, which is at ``path``."""
        raw = self._register_socket(
            open_raw_socket(socket.AF_INET, UDP, load_payload(0, 2) + match_one_of(PROBE_PORT))
        )
        expected = {(a.source, p.port): p for p, a in self._answers.items() if p.by_udp and path in p.watch}

        def read_arrivals() -> None:
            """Mark each captured UDP probe as arrived in this namespace."""
            for packet, (sender, _) in read_pending_packets(raw):
                port = read_big_endian(strip_ipv4_header(packet), 2, 2)
                if answer := self._record_answer(expected.get((sender, port)), OPEN):
                    answer.arrived[path] = port

        self._loop.on_readable(raw, read_arrivals)

    def _prepare_pings(self, probes: dict[int, Probe]) -> None:
        """Open an ICMP socket in the current namespace, and queue the pings for sending."""
        if not probes:
            return
        tests = load_payload(0, 1) + match_one_of(ECHO_REPLY) + load_payload(8) + match_one_of(self._run)
        raw = self._register_socket(open_raw_socket(socket.AF_INET, ICMP, tests, before_traffic=True))
        echoes: EchoSocket = EchoSocket(
            raw,
            lambda _, reply: self._record_answer(probes.get(read_big_endian(reply, 6, 2)), REPLY, echoes.ttl),
        )
        for number, probe, _ in self._select_routable(probes):
            body = struct.pack("!HI", number, self._run)
            self._unanswered[probe] = echoes.prepare_request(
                probe.address, body, SMALL_PING_BYTES, PROBE_PORT
            )
        self._loop.on_readable(raw, echoes.read_messages)

    def _prepare_dns_queries(self, probes: dict[int, Probe]) -> None:
        """Connect to each name server from the current namespace, and queue the queries for sending."""
        for address, port, by_tcp in {(p.address, p.port, p.by_tcp) for p in probes.values()}:
            queries = {
                n: p for n, p in probes.items() if (p.address, p.port, p.by_tcp) == (address, port, by_tcp)
            }
            sock = self._register_socket(
                socket.socket(
                    get_address_family(address), socket.SOCK_STREAM if by_tcp else socket.SOCK_DGRAM
                )
            )
            if (code := sock.connect_ex((address, port))) not in (0, errno.EINPROGRESS):
                for probe in queries.values():
                    self._mark_unsendable(probe, os.strerror(code).lower())
                continue
            on_reply = partial(self._record_dns_reply, queries)
            on_refused = partial(self._mark_queries_refused, queries)
            dns = DnsSocket(self._loop, sock, on_reply, on_refused, MAX_DNS_BURST)
            for number, probe in queries.items():
                kind = TYPE_PTR if probe.name.endswith(".in-addr.arpa") else TYPE_A
                packet = build_dns_query(number, probe.name, RECURSE, kind)
                self._unanswered[probe] = partial(self._send_dns_query, dns, queries, packet)

    def _send_dns_query(self, dns: DnsSocket, queries: dict[int, Probe], packet: bytes) -> None:
        try:
            dns.send_query(packet)
        except ConnectionRefusedError:
            # That is the answer to an earlier query, which the socket reports only once.
            self._mark_queries_refused(queries)

    def _mark_queries_refused(self, queries: dict[int, Probe]) -> None:
        """Record "connection refused" for the unanswered DNS queries, and give up on those sent by the
        host or over TCP. A container's UDP queries stay pending, since its resolver may be just starting."""
        for probe in self._unanswered.keys() & queries.values():
            # Only a container's resolver may be just starting, and only a datagram can be sent again.
            if probe.namespace == HOST_NAMESPACE or probe.by_tcp:
                self._record_answer(probe, "")
            self._answers[probe].error = "connection refused"

    def _record_dns_reply(self, queries: dict[int, Probe], number: int, reply: bytes) -> None:
        if answer := self._record_answer(queries.get(number), REPLY):
            answer.addresses, answer.truncated = parse_answer_addresses(reply), bool(reply[2] & TRUNCATED)
            answer.error = "" if answer.addresses else RCODES.get(reply[3] & 15, "an error")
