"""Packets, and the tables, chains and rules of packet filters, the same for all tools that print them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum
from ipaddress import IPv4Address, IPv6Address
from itertools import groupby

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped

Address = IPv4Address | IPv6Address
Span = tuple[int, int]
"""A range of addresses or ports, with both ends."""


class PacketField(StrEnum):
    """The part of a packet that a condition looks at. ``UNKNOWN`` stands for a condition that is not
    known."""

    SOURCE = "source"
    DESTINATION = "destination"
    SOURCE_PORT = "source port"
    PORT = "port"
    PROTOCOL = "protocol"
    STATE = "state"
    INTO = "incoming interface"
    OUT_OF = "outgoing interface"
    FAMILY = "address family"
    TO_HOST = "local destination"
    FROM_HOST = "local source"
    UNKNOWN = "unknown"


ADDRESSES = (PacketField.SOURCE, PacketField.DESTINATION)


@frozen
class Packet:
    """The first packet of a connection. It comes in on ``interface``, or leaves there if it is
    ``outgoing``. With ``established`` it is a later one. ``source_port`` is 0 for any free port.

    A packet that the host forwards leaves by ``forwarded_to``. With ``dnat``, the engine has replaced its
    destination; an unspecified one (0.0.0.0) is not known.
    """

    protocol: str
    source: Address
    destination: Address
    port: int
    interface: str
    outgoing: bool = False
    established: bool = False
    source_port: int = 0
    forwarded_to: str = ""
    dnat: bool = False

    @property
    def family(self) -> str:
        """As nft calls it."""
        return "ip6" if self.source.version == 6 else "ip"

    @property
    def hooks(self) -> tuple[str, ...]:
        """The hooks that it passes, in order."""
        if self.dnat:
            return ("forward",)
        if self.forwarded_to:
            return ("ingress", "prerouting", "forward", "postrouting")
        return ("output", "postrouting") if self.outgoing else ("ingress", "prerouting", "input")


@frozen
class Condition:
    """Holds if one of ``spans`` or ``names`` fits. A name that ends in ``*`` fits all that begin like it.

    ``partial``: the rule has more values, which are unknown.
    """

    what: PacketField
    spans: tuple[Span, ...] = ()
    names: tuple[str, ...] = ()
    negated: bool = False
    partial: bool = False

    def holds(self, packet: Packet) -> bool | None:
        """None if that is unknown."""
        fits = self._fits(packet)
        if fits is None or (self.partial and not fits):
            return None
        return fits is not self.negated

    def _fits(self, packet: Packet) -> bool | None:
        match self.what:
            case PacketField.SOURCE:
                return self._within(int(packet.source))
            case PacketField.DESTINATION:
                unknown = packet.dnat and packet.destination.is_unspecified
                return None if unknown else self._within(int(packet.destination))
            case PacketField.PORT:
                return self._within(packet.port)
            case PacketField.SOURCE_PORT if packet.source_port:
                return self._within(packet.source_port)
            case PacketField.SOURCE_PORT:
                # It may be any free port, so only a range of all ports certainly has it.
                return True if (0, 65535) in self.spans else None
            case PacketField.PROTOCOL:
                return packet.protocol in self.names
            case PacketField.STATE:
                state = "established" if packet.established else "new"
                return state in self.names or (packet.dnat and "dnat" in self.names)
            case PacketField.INTO:
                return False if packet.outgoing else self._named(packet.interface)
            case PacketField.OUT_OF:
                leaves_by = packet.interface if packet.outgoing else packet.forwarded_to
                return bool(leaves_by) and self._named(leaves_by)
            case PacketField.FAMILY:
                return packet.family in self.names
            case PacketField.TO_HOST:
                return not (packet.outgoing or packet.forwarded_to)
            case PacketField.FROM_HOST:
                return packet.outgoing
            case PacketField.UNKNOWN:
                return None

    def _within(self, value: int) -> bool:
        return any(low <= value <= high for low, high in self.spans)

    def _named(self, name: str) -> bool:
        return any(name == n or (n.endswith("*") and name.startswith(n[:-1])) for n in self.names)


UNKNOWN = Condition(PacketField.UNKNOWN)
ALWAYS = Condition(PacketField.SOURCE, spans=((0, 2**128 - 1),))
NEVER = Condition(PacketField.SOURCE)


class RuleAction(StrEnum):
    """What a rule does with a packet that it matches. ``UNKNOWN`` may accept, drop or do nothing."""

    ACCEPT = "accept"
    DROP = "drop"
    JUMP = "jump"
    GOTO = "goto"
    RETURN = "return"
    NOTHING = "nothing"
    UNKNOWN = "unknown"


@frozen
class Rule:
    """``text`` is the rule as its tool prints it. ``target`` is the chain of a jump or goto."""

    text: str
    conditions: tuple[Condition, ...]
    act: RuleAction
    target: str = ""


@frozen
class Chain:
    """``hook`` is "" for a chain that packets enter only by a jump. Otherwise ``policy`` says what happens to
    a packet at the end of the chain."""

    name: str
    rules: tuple[Rule, ...]
    hook: str = ""
    policy: RuleAction = RuleAction.ACCEPT
    priority: int = 0


class Tool(StrEnum):
    """The tool that printed a table and can change it. The two variants of iptables don't see each other's
    rules."""

    IPTABLES_NFT = "iptables-nft"
    IPTABLES_LEGACY = "iptables-legacy"
    NFT = "nft"


@frozen
class Table:
    """``family`` is the one of nft: ip, ip6, inet or netdev."""

    tool: Tool
    family: str
    name: str
    chains: Mapping[str, Chain]

    @property
    def rules(self) -> int:
        return sum(len(chain.rules) for chain in self.chains.values())


MANY_RULES = 20


def condensed(table: Table) -> Table:
    """A table that does the same with fewer rules. With a rule for each of hundreds of hosts, each packet
    would take long, and each peer would need packets of its own."""
    long = (chain for chain in table.chains.values() if len(chain.rules) > MANY_RULES)
    shorter = {chain.name: replace(chain, rules=tuple(_merged(chain.rules))) for chain in long}
    return replace(table, chains={**table.chains, **shorter}) if shorter else table


def _merged(rules: Sequence[Rule]) -> Iterator[Rule]:
    """Accepting rules that follow each other have no order, so those that differ in one address are one."""

    def address(rule: Rule) -> Condition | None:
        named = (c for c in rule.conditions if c.what in ADDRESSES and not (c.negated or c.partial))
        return next(named, None) if rule.act is RuleAction.ACCEPT else None

    for mergeable, run in groupby(rules, lambda rule: address(rule) is not None):
        if not mergeable:
            yield from run
            continue
        split = ((rule, own) for rule in run if (own := address(rule)))
        alike = grouped(((a.what, tuple(c for c in r.conditions if c is not a)), (r, a)) for r, a in split)
        for (what, others), its in alike.items():
            spans = tuple(span for _, own in its for span in own.spans)
            yield replace(its[0][0], conditions=(*others, Condition(what, spans)))
