"""Reads tables from the output of `iptables-save`. A match that is not known becomes an unknown condition,
never an error."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from functools import lru_cache
from ipaddress import ip_address, ip_network

from .rules import ALWAYS, NEVER, UNKNOWN, Chain, Condition, PacketField, Rule, RuleAction, Span, Table, Tool

TABLE_PRIORITIES = {"raw": -300, "mangle": -150, "nat": -100, "filter": 0, "security": 50}
PROTOCOL_NAMES = {"6": "tcp", "17": "udp", "1": "icmp", "58": "ipv6-icmp"}

ACTION_BY_TARGET = {
    "ACCEPT": RuleAction.ACCEPT,
    "DROP": RuleAction.DROP,
    "REJECT": RuleAction.DROP,
    "TARPIT": RuleAction.DROP,
    "RETURN": RuleAction.RETURN,
}
NON_TERMINATING_TARGETS = {
    *("AUDIT", "CHECKSUM", "CLASSIFY", "CONNMARK", "CONNSECMARK", "CT", "DSCP", "ECN", "HMARK", "IDLETIMER"),
    *("LED", "LOG", "MARK", "NFLOG", "NOTRACK", "RATEEST", "SECMARK", "SET", "TCPMSS", "TCPOPTSTRIP", "TEE"),
    *("TOS", "TRACE", "TTL", "ULOG"),
}
"""Targets after which the packet goes on to the next rule."""
OPTION_ONLY_MODULES = frozenset(
    {"tcp", "udp", "comment", "multiport", "conntrack", "state", "addrtype", "iprange"}
)
"""Modules that match nothing by themselves, only by their options."""

KNOWN_TCP_FLAGS = frozenset({"FIN", "SYN", "RST", "ACK", "PSH", "URG", "ALL"})

ADDRESS_OPTIONS = {
    "-s": PacketField.SOURCE,
    "--src-range": PacketField.SOURCE,
    "-d": PacketField.DESTINATION,
    "--dst-range": PacketField.DESTINATION,
}
PORT_OPTIONS = {
    "--dport": PacketField.PORT,
    "--dports": PacketField.PORT,
    "--sport": PacketField.SOURCE_PORT,
    "--sports": PacketField.SOURCE_PORT,
}
INTERFACE_OPTIONS = {"-i": PacketField.INTO, "-o": PacketField.OUT_OF}
ADDRESS_TYPE_OPTIONS = {"--dst-type": PacketField.TO_HOST, "--src-type": PacketField.FROM_HOST}


def parse_iptables(text: str, tool: Tool, family: str = "ip", *, with_nat: bool = False) -> list[Table]:
    """Parse the output of iptables-save into tables. The ``nat`` table is left out by default, because it
    can't drop a packet to or from the host."""
    tables: list[Table] = []
    name, policies, rules = "", {}, {}  # type: str, dict[str, str], dict[str, list[Rule]]
    for line in text.splitlines():
        if line.startswith("*"):
            name, policies, rules = line[1:].strip(), {}, {}
        elif line.startswith(":"):
            chain, _, policy = line[1:].partition(" ")
            policies[chain] = policy.partition(" ")[0]
            rules.setdefault(chain, [])
        elif line.strip() == "COMMIT" and name and (with_nat or name != "nat"):
            tables.append(Table(tool, family, name, _build_chains(name, policies, rules)))
        elif match := re.match(r"(?:\[\d+:\d+\] )?(-A (\S+) .*)", line):
            rules.setdefault(match[2], []).append(_parse_rule(match[1]))
    return tables


def _build_chains(table: str, policies: dict[str, str], rules: dict[str, list[Rule]]) -> dict[str, Chain]:
    """Combine a table's parsed policies and rules into chains by name. Only built-in chains get a hook."""
    return {
        name: Chain(
            name,
            tuple(rules_of_chain),
            hook=name.lower() if policies.get(name, "-") != "-" else "",
            policy=ACTION_BY_TARGET.get(policies.get(name, "-"), RuleAction.ACCEPT),
            priority=TABLE_PRIORITIES.get(table, 0),
        )
        for name, rules_of_chain in rules.items()
    }


@lru_cache(maxsize=4096)
def _parse_rule(text: str) -> Rule:
    """Parse one rule. The result is cached, because hosts share most of their rules and shlex is slow."""
    try:
        words = iter((shlex.split(text) if re.search(r"""["'\\]""", text) else text.split())[2:])
    except ValueError:
        return Rule(text, (UNKNOWN,), RuleAction.UNKNOWN)
    conditions: list[Condition] = []
    negated = False
    for word in words:
        if word in ("-j", "-g"):
            target = next(words, "")
            if target in NON_TERMINATING_TARGETS:
                break
            action = ACTION_BY_TARGET.get(target, RuleAction.GOTO if word == "-g" else RuleAction.JUMP)
            return Rule(text, tuple(conditions), action, target)
        if condition := _parse_option(word, lambda: next(words, ""), negated):
            conditions.append(condition)
        negated = word == "!"
    return Rule(text, tuple(conditions), RuleAction.NOTHING)


def _parse_option(option: str, next_word: Callable[[], str], negated: bool) -> Condition | None:
    """Return the condition that an option expresses, if any. ``next_word`` consumes the rule's next word."""
    match option:
        case "-p":
            protocol = next_word()
            name = PROTOCOL_NAMES.get(protocol, protocol)
            if name in ("all", "0"):
                return ALWAYS
            return Condition(PacketField.PROTOCOL, names=(name,), negated=negated)
        case _ if option in ADDRESS_OPTIONS:
            return _parse_address_match(ADDRESS_OPTIONS[option], next_word(), negated)
        case _ if option in PORT_OPTIONS:
            return _parse_port_match(PORT_OPTIONS[option], next_word(), negated)
        case _ if option in INTERFACE_OPTIONS:
            return Condition(
                INTERFACE_OPTIONS[option], names=(re.sub(r"\+$", "*", next_word()),), negated=negated
            )
        case _ if option in ADDRESS_TYPE_OPTIONS:
            return (
                Condition(ADDRESS_TYPE_OPTIONS[option], negated=negated)
                if next_word() == "LOCAL"
                else UNKNOWN
            )
        case "--ctstate" | "--state":
            return Condition(PacketField.STATE, names=tuple(next_word().lower().split(",")), negated=negated)
        case "--tcp-flags":
            return _parse_tcp_flags_match(next_word(), next_word(), negated)
        case "--comment":
            next_word()
            return None
        case "-f":
            return ALWAYS if negated else NEVER
        case "--rt-type":
            # No packet of ours has a routing header. ufw drops those before anything else.
            next_word()
            return NEVER
        case "-m":
            return None if next_word() in OPTION_ONLY_MODULES else UNKNOWN
    # Any other word is "!", or the value of an unknown option, which has already given an unknown condition.
    return UNKNOWN if option.startswith("-") else None


def _parse_address_match(packet_field: PacketField, text: str, negated: bool) -> Condition:
    low, dash, high = text.partition("-")
    try:
        if dash:
            span = (int(ip_address(low)), int(ip_address(high)))
        else:
            network = ip_network(text, strict=False)
            span = (int(network.network_address), int(network.broadcast_address))
    except ValueError:
        return UNKNOWN
    return Condition(packet_field, spans=(span,), negated=negated)


def _parse_port_match(packet_field: PacketField, text: str, negated: bool) -> Condition:
    spans: list[Span] = []
    for part in text.split(","):
        low, _, high = part.partition(":")
        if not re.fullmatch(r"[0-9]{1,5}", low) or not re.fullmatch(r"[0-9]{0,5}", high):
            return UNKNOWN
        spans.append((int(low), int(high or low)))
    return Condition(packet_field, spans=tuple(spans), negated=negated)


def _parse_tcp_flags_match(mask: str, wanted: str, negated: bool) -> Condition:
    """Return a constant condition that says whether the flags match the first packet of a connection, which
    has only SYN."""
    masks, required = set(mask.split(",")), set(wanted.split(",")) - {"NONE"}
    if not (masks | required) <= KNOWN_TCP_FLAGS:
        return UNKNOWN
    masked = {"SYN"} if masks & {"SYN", "ALL"} else set()
    return ALWAYS if (masked == required) is not negated else NEVER
