"""Would a relay's packet filter drop the packets that it forwards between two other hosts?"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Address, ip_address
from itertools import permutations

from overweave.core.findings import Finding, error
from overweave.fleet.interface.advertise import Advertise
from overweave.network.required_ports import get_vxlan_udp_port, list_required_ports
from overweave.network.tunnel.connections import predict_tunnel_connections
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.net.firewall import Firewall
from overweave.remote.firewall.evaluate import PacketDrop, find_packet_drops, list_address_ranges
from overweave.remote.firewall.remedy import describe_rule, format_allow_command
from overweave.remote.firewall.rules import Packet, Table
from overweave.remote.steps import abbreviate_names


class PeerSampler:
    """Picks a few representative peers, so that a host's firewall rules need not be evaluated for every
    host of a large fleet.

    The rules' address ranges split the address space into intervals, within which all peers are treated
    alike.
    """

    def __init__(self, advertise: Mapping[str, Advertise]) -> None:
        self._hosts = sorted(
            (int(ip_address(advertised.address)), name) for name, advertised in advertise.items()
        )

    def pick_peers(self, host: str, ranges: Iterable[tuple[int, int]]) -> set[str]:
        """Return sample peers for ``host``: at least one from each address interval that its firewall rules
        can tell apart. ``ranges`` are the rules' (first, last) addresses as integers."""
        edges = {0, *(edge for first, last in ranges for edge in (first, last + 1))}
        starts = {bisect_left(self._hosts, (edge, "")) for edge in edges}
        # Two, because one may be the host itself.
        return {name for index in starts for _, name in self._hosts[index : index + 2]} - {host}


TUNNEL_FORWARD_RULE = f"-A FORWARD -i {INTERFACE} -o {INTERFACE} -j ACCEPT"
"""The rule that the tunnel puts at the top of FORWARD, where the engine's policy would drop relayed
packets."""


def check_relay_firewalls(facts: FleetFacts) -> Iterator[Finding]:
    """Report each rule that certainly drops the packets that a relay forwards between two other hosts."""
    if not facts.fleet.tunnel or not facts.machines:
        return
    clients_by_relay: dict[str, list[str]] = {}
    for name, entries in predict_tunnel_connections(facts).entries.items():
        for entry in entries:
            if len(entry.allowed) > 1 and entry.host in facts.machines:
                clients_by_relay.setdefault(entry.host, []).append(name)
    for relay, hosts in clients_by_relay.items():
        firewall = facts.machines[relay].firewall
        tables = [table for table in firewall.tables if not _will_get_forward_rule(firewall, table)]
        by_rule: dict[str, tuple[PacketDrop, Packet]] = {}
        for packet in _build_relayed_packets(facts, hosts, tables):
            for dropped in (drop for drop in find_packet_drops(tables, packet) if drop.certain):
                by_rule.setdefault(describe_rule(dropped), (dropped, packet))
        for rule, (dropped, packet) in by_rule.items():
            yield error(
                "firewall.relay",
                f"{rule} drops the packets that it forwards in the tunnel for {abbreviate_names(hosts)}",
                matters="these hosts reach each other only through it",
                fix=format_allow_command(dropped, [packet], local_address=None, firewall=firewall),
                host=relay,
            )


def _will_get_forward_rule(firewall: Firewall, table: Table) -> bool:
    """Return whether the tunnel has yet to add its accepting FORWARD rule to this table."""
    if (table.tool, table.family, table.name) != (firewall.tool, "ip", "filter"):
        return False
    return all(rule.text != TUNNEL_FORWARD_RULE for chain in table.chains.values() for rule in chain.rules)


def _build_relayed_packets(facts: FleetFacts, hosts: list[str], tables: list[Table]) -> Iterator[Packet]:
    """Yield sample packets that a relay has to forward between these hosts."""
    advertise = choose_advertise_addresses(facts)[0]
    client_addresses = {name: advertise[name] for name in hosts if name in advertise}
    sampled = sorted(PeerSampler(client_addresses).pick_peers("", list_address_ranges(tables)))
    sample_addresses = dict.fromkeys(IPv4Address(client_addresses[name].address) for name in sampled)
    for port in (
        get_vxlan_udp_port(facts),
        *(need.port for need in list_required_ports(facts) if need.everywhere and need.vital),
    ):
        for a, b in permutations(sample_addresses, 2):
            yield Packet(port.protocol, a, b, port.number, INTERFACE, forwarded_to=INTERFACE)
