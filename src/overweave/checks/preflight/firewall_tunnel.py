"""Checks whether a host's packet filter would drop the tunnel's own packets.

Of two hosts, only one has to initiate the connection. So a firewall that lets in only replies, as a router
does, cuts a host off only from the peers to which it can't connect itself.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address
from itertools import combinations, product

from overweave.core.findings import Finding, error, warning
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.fleet.interface.advertise import Advertise
from overweave.network.tunnel.connections import Pair, plan_tunnel_topology, predict_tunnel_connections
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.remote.facts.base.parsing import normalize_ipv4, parse_uint
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.firewall.evaluate import (
    PacketDrop,
    find_packet_drops,
    list_address_ranges,
    pick_sample_addresses,
)
from overweave.remote.firewall.remedy import describe_rule, format_allow_command, join_remedies
from overweave.remote.firewall.rules import Packet
from overweave.remote.steps import abbreviate_names


@frozen
class _DroppedPacket:
    """A packet between two hosts that a firewall rule drops.

    - ``host``: the host that has the rule.
    - ``peer``: the other host, which the packet comes from or goes to.
    - ``dropped``: the table, chain and rule that drop it.
    """

    host: str
    peer: str
    dropped: PacketDrop
    packet: Packet


def check_tunnel_firewall(facts: FleetFacts) -> Iterator[Finding]:
    """Report each host whose firewall drops the tunnel's port.

    It is an error if that cuts the host off from a peer, and a warning if the tunnel depends on this host
    initiating the connection.
    """
    losses = group_by_key(
        ((loss.host, is_cut_off), loss)
        for _, lost, is_cut_off in _evaluate_pair_firewalls(facts)
        for loss in lost
    )
    for name in facts.fleet.names:
        is_cut_off = (name, True) in losses
        if (name, is_cut_off) in losses:
            yield _make_tunnel_firewall_finding(facts, name, losses[name, is_cut_off], is_cut_off=is_cut_off)


def find_pairs_cut_by_firewall(facts: FleetFacts) -> frozenset[Pair]:
    """Return the unconnected pairs of hosts that an error of `check_tunnel_firewall` explains, each in the
    fleet's order.

    This includes pairs whose possible relay is cut off by a rule.
    """
    has_rule_by_pair = {
        frozenset(pair): bool(losses) for pair, losses, cut in _evaluate_pair_firewalls(facts) if cut
    }
    cut_off = plan_tunnel_topology(facts).cut_off
    unexplained = {frozenset(pair) for pair in cut_off if not has_rule_by_pair.get(frozenset(pair))}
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


def _make_tunnel_firewall_finding(
    facts: FleetFacts, name: str, losses: list[_DroppedPacket], *, is_cut_off: bool
) -> Finding:
    """Build the finding for a host whose firewall drops WireGuard packets: an error if that cuts it off from
    a peer, else a warning."""
    seen, fixes = [], []
    for rule, lost in group_by_key((describe_rule(loss.dropped), loss) for loss in losses).items():
        packets = [loss.packet for loss in lost]
        ports = ", ".join(dict.fromkeys(str(packet.port) for packet in packets))
        peers = abbreviate_names(dict.fromkeys(loss.peer for loss in lost))
        side = "to" if packets[0].outgoing else "from"
        seen.append(f"{rule} drops the tunnel's udp {ports} {side} {peers}")
        # WireGuard answers only its peers, and their addresses may change.
        fixes.append(
            format_allow_command(
                lost[0].dropped, packets, local_address=None, firewall=facts.machines[name].firewall
            )
        )
    matters = (
        "no packet of the overlay passes between them"
        if is_cut_off
        else "they may not find it again after a pause or a boot"
    )
    fix = join_remedies(fixes)
    return (error if is_cut_off else warning)(
        "tunnel.firewall", "; ".join(seen), matters=matters, fix=fix, host=name
    ).about(dict.fromkeys(loss.peer for loss in losses))


def _evaluate_pair_firewalls(facts: FleetFacts) -> Iterator[tuple[Pair, list[_DroppedPacket], bool]]:
    """Yield pairs of hosts, with the tunnel packets that rules drop between them, and whether that leaves
    them unconnected."""
    if not facts.fleet.tunnel:
        return
    underlay = choose_underlay_addresses(facts)[0]
    firewalls = {name: _HostFirewall(facts, name, underlay) for name in facts.fleet.names if name in underlay}
    dropping_hosts = {name for name, firewall in firewalls.items() if firewall.drops_any()}
    if not dropping_hosts:
        return
    calls, keepalive_calls, cut_off = _list_connection_attempts(facts)
    for a, b in (pair for pair in combinations(firewalls, 2) if not dropping_hosts.isdisjoint(pair)):
        directions = ((a, b), (b, a))
        tried = [call for call in directions if call in calls]
        if (a, b) in cut_off:
            # To open the port of a host behind a router helps only if the router forwards it.
            tried = [
                (initiator, responder)
                for initiator, responder in directions
                if not firewalls[responder].is_behind_nat_for(initiator)
            ] or list(directions)
        initial_drops, established_drops = {}, {}
        for initiator, responder in tried:
            port = calls.get((initiator, responder), 0)
            initial_drops[initiator, responder] = [
                *firewalls[initiator].list_outgoing_drops(responder, port),
                *firewalls[responder].list_incoming_drops(initiator),
            ]
            established_drops[initiator, responder] = [
                *firewalls[initiator].list_outgoing_drops(responder, port, established=True),
                *firewalls[responder].list_incoming_drops(initiator, established=True),
                *firewalls[responder].list_outgoing_drops(
                    initiator, calls.get((responder, initiator), 0), established=True
                ),
                *firewalls[initiator].list_incoming_drops(responder, established=True),
            ]
        if (a, b) in cut_off or (tried and all(established_drops.values())):
            yield (
                (a, b),
                [loss for call in tried for loss in (*initial_drops[call], *established_drops[call])],
                True,
            )
        elif len(tried) == 1 and not facts.survey and initial_drops[tried[0]]:
            yield (a, b), initial_drops[tried[0]], True
        elif not facts.survey:
            # If both call, each firewall takes the other's call for a reply.
            yield (
                (a, b),
                [loss for call in tried if call in keepalive_calls for loss in initial_drops[call]],
                False,
            )


def _list_connection_attempts(facts: FleetFacts) -> tuple[dict[Pair, int], set[Pair], set[Pair]]:
    """Return three facts about the WireGuard connections: the destination port for each (initiator,
    responder) pair, the pairs whose initiator keeps the connection open, and the pairs that preflight found
    no path for."""
    planned = predict_tunnel_connections(facts)
    calls = {(a, e.host): e for a, entries in planned.entries.items() for e in entries if e.endpoint}
    return (
        {call: parse_uint(entry.endpoint.rpartition(":")[2]) or 0 for call, entry in calls.items()},
        {call for call, entry in calls.items() if entry.begins},
        set(planned.cut_off),
    )


class _HostFirewall:
    """Evaluates one host's firewall rules for the tunnel's packets. Each result is reused for all peers that
    the rules don't tell apart."""

    def __init__(self, facts: FleetFacts, name: str, underlay: Mapping[str, Advertise]) -> None:
        assert facts.fleet.tunnel
        self._facts, self._name, self._own, self._port = facts, name, underlay, facts.fleet.tunnel.port
        host = facts.hosts[name]
        self._tables = facts.machines[name].firewall.tables if name in facts.machines else ()
        self._edges = sorted(
            {0, *(e for low, high in list_address_ranges(self._tables) for e in (low, high + 1))}
        )
        self._networks = [address.network for link in host.interfaces.all for address in link.addresses]
        self._peers = {peer.key: peer for peer in host.tunnel.running.peers} if host.tunnel.running else {}
        self._known: dict[tuple[int, int, bool, bool], list[tuple[PacketDrop, Packet]]] = {}

    def drops_any(self) -> bool:
        """Return whether the rules drop any packet of the tunnel, from or to any address."""
        peers = pick_sample_addresses(
            self._tables, (IPv4Address(edge) for edge in self._edges if edge < 2**32)
        )
        return any(
            self._find_certain_drops(IPv4Address(peer), self._port, outgoing, established)
            for peer, outgoing, established in product(peers, (False, True), (False, True))
        )

    def is_behind_nat_for(self, peer: str) -> bool:
        """Return whether a NAT router separates this host from ``peer``, and the inventory names no forwarded
        port."""
        named = self._facts.fleet.host(self._name).endpoint
        return not named and bool(self._get_nat_address(self._name)) and not self._shares_network(peer)

    def list_outgoing_drops(self, peer: str, port: int, *, established: bool = False) -> list[_DroppedPacket]:
        """List this host's rules that certainly drop a WireGuard packet to ``peer`` at ``port`` (0 for the
        tunnel's port). ``established`` says that the packet belongs to an existing connection."""
        lost = self._find_certain_drops(self._get_peer_address(peer), port or self._port, True, established)
        return [_DroppedPacket(self._name, peer, *drop) for drop in lost]

    def list_incoming_drops(self, peer: str, *, established: bool = False) -> list[_DroppedPacket]:
        """List this host's rules that certainly drop a WireGuard packet from ``peer``. ``established``
        says that the packet belongs to an existing connection."""
        lost = self._find_certain_drops(self._get_peer_address(peer), self._port, False, established)
        return [_DroppedPacket(self._name, peer, *drop) for drop in lost]

    def _find_certain_drops(
        self, peer: IPv4Address, port: int, outgoing: bool, established: bool
    ) -> list[tuple[PacketDrop, Packet]]:
        """Return the rules that certainly drop a WireGuard packet to or from ``peer``, each with that packet.
        The result is cached."""
        key = (bisect_right(self._edges, int(peer)), port, outgoing, established)
        if key not in self._known:
            local = self._own[self._name]
            ends = (IPv4Address(local.address), peer)[:: 1 if outgoing else -1]
            # A router may change the port from which a peer's packets come.
            source_port = self._port if outgoing else 0
            packet = Packet(
                "udp", ends[0], ends[1], port, local.interface, outgoing, established, source_port
            )
            self._known[key] = [
                (drop, packet) for drop in find_packet_drops(self._tables, packet) if drop.certain
            ]
        return self._known[key]

    def _get_peer_address(self, peer: str) -> IPv4Address:
        """Return a peer's address as this host sees it."""
        if (running := self._peers.get(self._facts.hosts[peer].tunnel.key)) and running.at:
            return IPv4Address(running.at)
        router = "" if self._shares_network(peer) else self._get_nat_address(peer)
        return IPv4Address(router or self._own[peer].address)

    def _shares_network(self, peer: str) -> bool:
        """Return whether the peer's address is in a subnet that is directly attached to this host."""
        address = self._own[peer].address
        return address != self._own[self._name].address and any(
            IPv4Address(address) in network for network in self._networks
        )

    def _get_nat_address(self, name: str) -> str:
        """Return the address of the NAT router through which ssh reaches a host, or "" if there is none."""
        host = self._facts.hosts[name]
        address = normalize_ipv4(host.reached_at)
        foreign = (
            address and not IPv4Address(address).is_loopback and not host.interfaces.find_by_address(address)
        )
        return address if foreign else ""
