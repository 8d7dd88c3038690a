"""Would a host's packet filter drop the tunnel's own packets?

Two hosts need one of them to call the other. So a firewall that lets in only replies, as a router does, cuts
a host off only from those that it can't call.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import IPv4Address
from itertools import combinations, product

from overweave.core.findings import Finding, error, warning
from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.overlay.addresses import Advertise, underlay_addresses
from overweave.overlay.tunnel.connections import Connections, Pair, connections
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.parsing import ipv4, number
from overweave.remote.firewall.evaluate import Dropped, address_ranges, drops, samples
from overweave.remote.firewall.remedy import describe_rule, joined, remedy
from overweave.remote.firewall.rules import Packet
from overweave.remote.steps import some


@frozen
class _Loss:
    """A rule of ``host`` drops a packet from or to ``peer``."""

    host: str
    peer: str
    dropped: Dropped
    packet: Packet


def tunnel_port(facts: FleetFacts) -> Iterator[Finding]:
    """One finding for each host whose rules drop the tunnel's port: an error if that cuts it off from a peer,
    a warning if the tunnel depends on the host calling first."""
    losses = grouped(((loss.host, cut), loss) for _, lost, cut in _judge_pairs(facts) for loss in lost)
    for name in facts.fleet.names:
        cut = (name, True) in losses
        if (name, cut) in losses:
            yield _as_finding(facts, name, losses[name, cut], cut=cut)


def cut_by_rules(facts: FleetFacts) -> frozenset[Pair]:
    """The pairs without a connection that an error of `tunnel_port` covers, in the order of the fleet. That
    includes those whose possible relay is cut off by a rule."""
    apart = {frozenset(pair): bool(losses) for pair, losses, cut in _judge_pairs(facts) if cut}
    cut_off = connections(facts).cut_off
    unexplained = {frozenset(pair) for pair in cut_off if not apart.get(frozenset(pair))}
    return frozenset(
        (a, b)
        for a, b in cut_off
        if frozenset((a, b)) not in unexplained
        or any(
            unexplained.isdisjoint((frozenset((a, relay)), frozenset((b, relay))))
            for relay in facts.fleet.names
            if relay not in (a, b)
        )
    )


def _as_finding(facts: FleetFacts, name: str, losses: list[_Loss], *, cut: bool) -> Finding:
    seen, fixes = [], []
    for rule, lost in grouped((describe_rule(loss.dropped), loss) for loss in losses).items():
        packets = [loss.packet for loss in lost]
        ports = ", ".join(dict.fromkeys(str(packet.port) for packet in packets))
        peers = some(dict.fromkeys(loss.peer for loss in lost))
        side = "to" if packets[0].outgoing else "from"
        seen.append(f"{rule} drops the tunnel's udp {ports} {side} {peers}")
        # WireGuard answers only its peers, and their addresses may change.
        fixes.append(remedy(lost[0].dropped, packets, own=None, firewall=facts.machines[name].firewall))
    matters = (
        "no packet of the overlay passes between them"
        if cut
        else "they may not find it again after a pause or a boot"
    )
    fix = joined(fixes)
    return (error if cut else warning)(
        "tunnel.firewall", "; ".join(seen), matters=matters, fix=fix, host=name
    ).about(dict.fromkeys(loss.peer for loss in losses))


def _judge_pairs(facts: FleetFacts) -> Iterator[tuple[Pair, list[_Loss], bool]]:
    """What rules drop between two hosts, and whether that leaves them without a connection."""
    if not facts.fleet.tunnel:
        return
    own = underlay_addresses(facts)[0]
    ends = {name: _End(facts, name, own) for name in facts.fleet.names if name in own}
    strict = {name for name, end in ends.items() if end.drops_any()}
    if not strict:
        return
    calls, begins, cut_off = _calls(facts)
    for a, b in (pair for pair in combinations(ends, 2) if not strict.isdisjoint(pair)):
        both = ((a, b), (b, a))
        tried = [call for call in both if call in calls]
        if (a, b) in cut_off:
            # To open the port of a host behind a router helps only if the router forwards it.
            tried = [(x, y) for x, y in both if not ends[y].hidden_from(x)] or list(both)
        first, later = {}, {}
        for x, y in tried:
            port = calls.get((x, y), 0)
            first[x, y] = [*ends[x].sent(y, port), *ends[y].received(x)]
            later[x, y] = [
                *ends[x].sent(y, port, established=True),
                *ends[y].received(x, established=True),
                *ends[y].sent(x, calls.get((y, x), 0), established=True),
                *ends[x].received(y, established=True),
            ]
        if (a, b) in cut_off or (tried and all(later.values())):
            yield (a, b), [loss for call in tried for loss in (*first[call], *later[call])], True
        elif len(tried) == 1 and not facts.survey and first[tried[0]]:
            yield (a, b), first[tried[0]], True
        elif not facts.survey:
            # If both call, each firewall takes the other's call for a reply.
            yield (a, b), [loss for call in tried if call in begins for loss in first[call]], False


def as_it_will_run(facts: FleetFacts) -> Connections:
    """As the survey has it, or else as the hosts' files have it. Nothing is assumed of other hosts."""
    if facts.survey:
        return connections(facts)
    names = {host.tunnel.key: name for name, host in facts.hosts.items() if host.tunnel.key}
    return Connections(
        {
            name: tuple(replace(e, host=names.get(e.key, e.host)) for e in facts.hosts[name].tunnel.entries)
            for name in facts.fleet.names
        }
    )


def _calls(facts: FleetFacts) -> tuple[dict[Pair, int], set[Pair], set[Pair]]:
    """The port at which one host calls another; the calls that keep a connection open; and the pairs for
    which the survey found no connection."""
    planned = as_it_will_run(facts)
    calls = {(a, e.host): e for a, entries in planned.entries.items() for e in entries if e.endpoint}
    return (
        {call: number(entry.endpoint.rpartition(":")[2]) or 0 for call, entry in calls.items()},
        {call for call, entry in calls.items() if entry.begins},
        set(planned.cut_off),
    )


class _End:
    """The rules of one host. Each verdict holds for all peers that the rules don't tell apart."""

    def __init__(self, facts: FleetFacts, name: str, own: Mapping[str, Advertise]) -> None:
        assert facts.fleet.tunnel
        self._facts, self._name, self._own, self._port = facts, name, own, facts.fleet.tunnel.port
        host = facts.hosts[name]
        self._tables = facts.machines[name].firewall.tables if name in facts.machines else ()
        self._edges = sorted({0, *(e for low, high in address_ranges(self._tables) for e in (low, high + 1))})
        self._networks = [address.network for link in host.interfaces.all for address in link.addresses]
        self._peers = {peer.key: peer for peer in host.tunnel.running.peers} if host.tunnel.running else {}
        self._known: dict[tuple[int, int, bool, bool], list[tuple[Dropped, Packet]]] = {}

    def drops_any(self) -> bool:
        peers = samples(self._tables, (IPv4Address(edge) for edge in self._edges if edge < 2**32))
        return any(
            self._judge(IPv4Address(peer), self._port, outgoing, established)
            for peer, outgoing, established in product(peers, (False, True), (False, True))
        )

    def hidden_from(self, peer: str) -> bool:
        """Whether a router is between them, and the inventory names no port that it forwards."""
        named = self._facts.fleet.host(self._name).endpoint
        return not named and bool(self._router(self._name)) and not self._shares_network(peer)

    def sent(self, peer: str, port: int, *, established: bool = False) -> list[_Loss]:
        lost = self._judge(self._address_of(peer), port or self._port, True, established)
        return [_Loss(self._name, peer, *one) for one in lost]

    def received(self, peer: str, *, established: bool = False) -> list[_Loss]:
        lost = self._judge(self._address_of(peer), self._port, False, established)
        return [_Loss(self._name, peer, *one) for one in lost]

    def _judge(
        self, peer: IPv4Address, port: int, outgoing: bool, established: bool
    ) -> list[tuple[Dropped, Packet]]:
        key = (bisect_right(self._edges, int(peer)), port, outgoing, established)
        if key not in self._known:
            own = self._own[self._name]
            ends = (IPv4Address(own.address), peer)[:: 1 if outgoing else -1]
            # A router may change the port from which a peer's packets come.
            source_port = self._port if outgoing else 0
            packet = Packet("udp", ends[0], ends[1], port, own.interface, outgoing, established, source_port)
            self._known[key] = [(drop, packet) for drop in drops(self._tables, packet) if drop.certain]
        return self._known[key]

    def _address_of(self, peer: str) -> IPv4Address:
        """As this host sees it."""
        if (running := self._peers.get(self._facts.hosts[peer].tunnel.key)) and running.at:
            return IPv4Address(running.at)
        router = "" if self._shares_network(peer) else self._router(peer)
        return IPv4Address(router or self._own[peer].address)

    def _shares_network(self, peer: str) -> bool:
        address = self._own[peer].address
        return address != self._own[self._name].address and any(
            IPv4Address(address) in network for network in self._networks
        )

    def _router(self, name: str) -> str:
        """The address at which ssh reaches a host, unless that is the host's own."""
        host = self._facts.hosts[name]
        address = ipv4(host.reached_at)
        foreign = address and not IPv4Address(address).is_loopback and not host.interfaces.holding(address)
        return address if foreign else ""
