"""Packets, and the tables, chains and rules of packet filters, the same for all tools that print them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum
from ipaddress import IPv4Address, IPv6Address
from itertools import groupby

from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key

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


ADDRESS_FIELDS = (PacketField.SOURCE, PacketField.DESTINATION)


@frozen
class Packet:
    """A packet against which firewall rules are evaluated, by default the first of a connection.

    - ``port``: the destination port.
    - ``interface``: the interface on which the packet comes in, or by which it leaves if it is ``outgoing``.
    - ``established``: whether it is a later packet of the connection.
    - ``source_port``: the source port; 0 for any free port.
    - ``forwarded_to``: the interface by which the packet leaves if the host forwards it; otherwise "".
    - ``dnat``: whether the Docker engine has replaced the destination. A destination of 0.0.0.0 then means
      that it is unknown.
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
        """The address family by nft's name: ip or ip6."""
        return "ip6" if self.source.version == 6 else "ip"

    @property
    def hooks(self) -> tuple[str, ...]:
        """The netfilter hooks that the packet passes, in order."""
        if self.dnat:
            return ("forward",)
        if self.forwarded_to:
            return ("ingress", "prerouting", "forward", "postrouting")
        return ("output", "postrouting") if self.outgoing else ("ingress", "prerouting", "input")


@frozen
class Condition:
    """A firewall rule's test of whether one packet field has one of the given values.

    - ``what``: the packet field that is tested.
    - ``spans``: the numeric ranges that match, for addresses and ports.
    - ``names``: the names that match. A name that ends in ``*`` matches by prefix.
    - ``partial``: whether the rule has more values, which are unknown.
    """

    what: PacketField
    spans: tuple[Span, ...] = ()
    names: tuple[str, ...] = ()
    negated: bool = False
    partial: bool = False

    def matches_packet(self, packet: Packet) -> bool | None:
        """Return whether the packet satisfies the condition, or None if that is unknown."""
        fits = self._matches_field(packet)
        if fits is None or (self.partial and not fits):
            return None
        return fits is not self.negated

    def _matches_field(self, packet: Packet) -> bool | None:
        """Return whether the packet's field has one of the values, ignoring negation, or None if that is
        unknown."""
        match self.what:
            case PacketField.SOURCE:
                return self._is_in_spans(int(packet.source))
            case PacketField.DESTINATION:
                unknown = packet.dnat and packet.destination.is_unspecified
                return None if unknown else self._is_in_spans(int(packet.destination))
            case PacketField.PORT:
                return self._is_in_spans(packet.port)
            case PacketField.SOURCE_PORT if packet.source_port:
                return self._is_in_spans(packet.source_port)
            case PacketField.SOURCE_PORT:
                # It may be any free port, so only a range of all ports certainly has it.
                return True if (0, 65535) in self.spans else None
            case PacketField.PROTOCOL:
                return packet.protocol in self.names
            case PacketField.STATE:
                state = "established" if packet.established else "new"
                return state in self.names or (packet.dnat and "dnat" in self.names)
            case PacketField.INTO:
                return False if packet.outgoing else self._matches_name(packet.interface)
            case PacketField.OUT_OF:
                leaves_by = packet.interface if packet.outgoing else packet.forwarded_to
                return bool(leaves_by) and self._matches_name(leaves_by)
            case PacketField.FAMILY:
                return packet.family in self.names
            case PacketField.TO_HOST:
                return not (packet.outgoing or packet.forwarded_to)
            case PacketField.FROM_HOST:
                return packet.outgoing
            case PacketField.UNKNOWN:
                return None

    def _is_in_spans(self, value: int) -> bool:
        """Return whether a port or numeric address lies in one of the condition's ranges."""
        return any(low <= value <= high for low, high in self.spans)

    def _matches_name(self, name: str) -> bool:
        """Return whether an interface name is among the condition's names, in which a trailing * is a
        wildcard."""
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
    """A firewall rule, with its conditions and its action.

    - ``text``: the rule as its firewall tool prints it.
    - ``act``: the action for packets that satisfy all conditions.
    - ``target``: the chain to which a jump or goto leads.
    """

    text: str
    conditions: tuple[Condition, ...]
    act: RuleAction
    target: str = ""


@frozen
class Chain:
    """A named sequence of firewall rules.

    - ``hook``: the netfilter hook at which packets enter the chain; "" if they enter only by a jump.
    - ``policy``: the action for a packet that reaches the end of the chain. It applies only to a chain with a
      hook.
    """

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
    """A firewall table with its chains by name. ``family`` is as in nft: ip, ip6, inet or netdev."""

    tool: Tool
    family: str
    name: str
    chains: Mapping[str, Chain]

    @property
    def rules(self) -> int:
        """The number of rules in all chains."""
        return sum(len(chain.rules) for chain in self.chains.values())


MAX_UNMERGED_RULES = 20


def condense_table(table: Table) -> Table:
    """Return an equivalent firewall table with fewer rules. In long chains, consecutive accept rules that
    differ only in an address are merged.

    With one rule for each of hundreds of hosts, evaluating a packet would be slow, and each peer would
    need its own test packets.
    """
    long = (chain for chain in table.chains.values() if len(chain.rules) > MAX_UNMERGED_RULES)
    shorter = {chain.name: replace(chain, rules=tuple(_merge_accept_rules(chain.rules))) for chain in long}
    return replace(table, chains={**table.chains, **shorter}) if shorter else table


def _merge_accept_rules(rules: Sequence[Rule]) -> Iterator[Rule]:
    """Merge consecutive accept rules that differ only in one address. Their order does not matter."""

    def find_address_condition(rule: Rule) -> Condition | None:
        """Return an accept rule's first plain match on an address; None if the rule can't be merged."""
        named = (c for c in rule.conditions if c.what in ADDRESS_FIELDS and not (c.negated or c.partial))
        return next(named, None) if rule.act is RuleAction.ACCEPT else None

    for mergeable, run in groupby(rules, lambda rule: find_address_condition(rule) is not None):
        if not mergeable:
            yield from run
            continue
        split = ((rule, own) for rule in run if (own := find_address_condition(rule)))
        groups = group_by_key(
            ((a.what, tuple(c for c in r.conditions if c is not a)), (r, a)) for r, a in split
        )
        for (packet_field, shared_conditions), members in groups.items():
            spans = tuple(span for _, condition in members for span in condition.spans)
            yield replace(members[0][0], conditions=(*shared_conditions, Condition(packet_field, spans)))
