"""Would a relay's packet filter drop the packets that it forwards between two other hosts?"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Address, ip_address
from itertools import permutations

from overweave.core.findings import Finding, error
from overweave.overlay.addresses import Advertise, addresses
from overweave.remote.facts.firewall import Firewall
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.tunnel import INTERFACE
from overweave.remote.firewall.evaluate import Dropped, address_ranges, drops
from overweave.remote.firewall.remedy import describe_rule, remedy
from overweave.remote.firewall.rules import Packet, Table
from overweave.remote.steps import some

from .firewall_tunnel import as_it_will_run
from .needed_ports import needs, vxlan_udp_port


class Samples:
    """A few hosts that represent all. Firewall rules treat addresses alike between the edges of their ranges,
    so a host that is fine with these peers is fine with a thousand."""

    def __init__(self, advertise: Mapping[str, Advertise]) -> None:
        self._hosts = sorted((int(ip_address(one.address)), name) for name, one in advertise.items())

    def peers(self, host: str, ranges: Iterable[tuple[int, int]]) -> set[str]:
        """At least one other host of each part into which ``ranges`` cut the addresses."""
        edges = {0, *(edge for first, last in ranges for edge in (first, last + 1))}
        starts = {bisect_left(self._hosts, (edge, "")) for edge in edges}
        # Two, because one may be the host itself.
        return {name for at in starts for _, name in self._hosts[at : at + 2]} - {host}


OWN_RULE = f"-A FORWARD -i {INTERFACE} -o {INTERFACE} -j ACCEPT"
"""The tunnel puts it at the top of the chain, where the engine's policy would drop the packets."""


def relays(facts: FleetFacts) -> Iterator[Finding]:
    """An error for each rule that certainly drops what a relay forwards between two other hosts."""
    if not facts.fleet.tunnel or not facts.machines:
        return
    served: dict[str, list[str]] = {}
    for name, entries in as_it_will_run(facts).entries.items():
        for entry in entries:
            if len(entry.allowed) > 1 and entry.host in facts.machines:
                served.setdefault(entry.host, []).append(name)
    for relay, hosts in served.items():
        firewall = facts.machines[relay].firewall
        tables = [table for table in firewall.tables if not _gets_own_rule(firewall, table)]
        by_rule: dict[str, tuple[Dropped, Packet]] = {}
        for packet in _forwarded(facts, hosts, tables):
            for dropped in (one for one in drops(tables, packet) if one.certain):
                by_rule.setdefault(describe_rule(dropped), (dropped, packet))
        for rule, (dropped, packet) in by_rule.items():
            yield error(
                "firewall.relay",
                f"{rule} drops the packets that it forwards in the tunnel for {some(hosts)}",
                matters="these hosts reach each other only through it",
                fix=remedy(dropped, [packet], own=None, firewall=firewall),
                host=relay,
            )


def _gets_own_rule(firewall: Firewall, table: Table) -> bool:
    """Whether the tunnel has yet to open this table."""
    if (table.tool, table.family, table.name) != (firewall.tool, "ip", "filter"):
        return False
    return all(rule.text != OWN_RULE for chain in table.chains.values() for rule in chain.rules)


def _forwarded(facts: FleetFacts, hosts: list[str], tables: list[Table]) -> Iterator[Packet]:
    advertise = addresses(facts)[0]
    known = {name: advertise[name] for name in hosts if name in advertise}
    sampled = sorted(Samples(known).peers("", address_ranges(tables)))
    few = dict.fromkeys(IPv4Address(known[name].address) for name in sampled)
    for port in (
        vxlan_udp_port(facts),
        *(need.port for need in needs(facts) if need.everywhere and need.vital),
    ):
        for a, b in permutations(few, 2):
            yield Packet(port.protocol, a, b, port.number, INTERFACE, forwarded_to=INTERFACE)
