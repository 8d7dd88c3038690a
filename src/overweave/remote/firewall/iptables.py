"""Reads tables from the output of `iptables-save`. A match that is not known becomes an unknown condition,
never an error."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from functools import lru_cache
from ipaddress import ip_address, ip_network

from .rules import ALWAYS, NEVER, UNKNOWN, Chain, Condition, PacketField, Rule, RuleAction, Span, Table, Tool

PRIORITIES = {"raw": -300, "mangle": -150, "nat": -100, "filter": 0, "security": 50}
PROTOCOLS = {"6": "tcp", "17": "udp", "1": "icmp", "58": "ipv6-icmp"}

ACTS = {
    "ACCEPT": RuleAction.ACCEPT,
    "DROP": RuleAction.DROP,
    "REJECT": RuleAction.DROP,
    "TARPIT": RuleAction.DROP,
    "RETURN": RuleAction.RETURN,
}
HARMLESS = {
    *("AUDIT", "CHECKSUM", "CLASSIFY", "CONNMARK", "CONNSECMARK", "CT", "DSCP", "ECN", "HMARK", "IDLETIMER"),
    *("LED", "LOG", "MARK", "NFLOG", "NOTRACK", "RATEEST", "SECMARK", "SET", "TCPMSS", "TCPOPTSTRIP", "TEE"),
    *("TOS", "TRACE", "TTL", "ULOG"),
}
"""Targets after which the packet goes on to the next rule."""
WITHOUT_MEANING = frozenset(
    {"tcp", "udp", "comment", "multiport", "conntrack", "state", "addrtype", "iprange"}
)
"""Modules that match nothing by themselves, only by their options."""

SYN_OUT_OF = frozenset({"FIN", "SYN", "RST", "ACK", "PSH", "URG", "ALL"})

ADDRESSES = {
    "-s": PacketField.SOURCE,
    "--src-range": PacketField.SOURCE,
    "-d": PacketField.DESTINATION,
    "--dst-range": PacketField.DESTINATION,
}
PORTS = {
    "--dport": PacketField.PORT,
    "--dports": PacketField.PORT,
    "--sport": PacketField.SOURCE_PORT,
    "--sports": PacketField.SOURCE_PORT,
}
INTERFACES = {"-i": PacketField.INTO, "-o": PacketField.OUT_OF}
ADDRESS_TYPES = {"--dst-type": PacketField.TO_HOST, "--src-type": PacketField.FROM_HOST}


def parse_iptables(text: str, tool: Tool, family: str = "ip") -> list[Table]:
    """The tables that can drop a packet to or from the host, which ``nat`` can't."""
    tables: list[Table] = []
    name, policies, rules = "", {}, {}  # type: str, dict[str, str], dict[str, list[Rule]]
    for line in text.splitlines():
        if line.startswith("*"):
            name, policies, rules = line[1:].strip(), {}, {}
        elif line.startswith(":"):
            chain, _, policy = line[1:].partition(" ")
            policies[chain] = policy.partition(" ")[0]
            rules.setdefault(chain, [])
        elif line.strip() == "COMMIT" and name and name != "nat":
            tables.append(Table(tool, family, name, _chains(name, policies, rules)))
        elif match := re.match(r"(?:\[\d+:\d+\] )?(-A (\S+) .*)", line):
            rules.setdefault(match[2], []).append(_rule(match[1]))
    return tables


def _chains(table: str, policies: dict[str, str], rules: dict[str, list[Rule]]) -> dict[str, Chain]:
    return {
        name: Chain(
            name,
            tuple(rules_of_chain),
            hook=name.lower() if policies.get(name, "-") != "-" else "",
            policy=ACTS.get(policies.get(name, "-"), RuleAction.ACCEPT),
            priority=PRIORITIES.get(table, 0),
        )
        for name, rules_of_chain in rules.items()
    }


@lru_cache(maxsize=4096)
def _rule(text: str) -> Rule:
    """Hosts share most of their rules, and shlex is slow."""
    try:
        words = iter((shlex.split(text) if re.search(r"""["'\\]""", text) else text.split())[2:])
    except ValueError:
        return Rule(text, (UNKNOWN,), RuleAction.UNKNOWN)
    conditions: list[Condition] = []
    negated = False
    for word in words:
        if word in ("-j", "-g"):
            target = next(words, "")
            if target in HARMLESS:
                break
            action = ACTS.get(target, RuleAction.GOTO if word == "-g" else RuleAction.JUMP)
            return Rule(text, tuple(conditions), action, target)
        if condition := _condition(word, lambda: next(words, ""), negated):
            conditions.append(condition)
        negated = word == "!"
    return Rule(text, tuple(conditions), RuleAction.NOTHING)


def _condition(word: str, value: Callable[[], str], negated: bool) -> Condition | None:
    """The condition of an option, if it has one. ``value`` takes the rule's next word."""
    match word:
        case "-p":
            protocol = value()
            name = PROTOCOLS.get(protocol, protocol)
            if name in ("all", "0"):
                return ALWAYS
            return Condition(PacketField.PROTOCOL, names=(name,), negated=negated)
        case _ if word in ADDRESSES:
            return _addresses(ADDRESSES[word], value(), negated)
        case _ if word in PORTS:
            return _ports(PORTS[word], value(), negated)
        case _ if word in INTERFACES:
            return Condition(INTERFACES[word], names=(re.sub(r"\+$", "*", value()),), negated=negated)
        case _ if word in ADDRESS_TYPES:
            return Condition(ADDRESS_TYPES[word], negated=negated) if value() == "LOCAL" else UNKNOWN
        case "--ctstate" | "--state":
            return Condition(PacketField.STATE, names=tuple(value().lower().split(",")), negated=negated)
        case "--tcp-flags":
            return _flags(value(), value(), negated)
        case "--comment":
            value()
            return None
        case "-f":
            return ALWAYS if negated else NEVER
        case "--rt-type":
            # No packet of ours has a routing header. ufw drops those before anything else.
            value()
            return NEVER
        case "-m":
            return None if value() in WITHOUT_MEANING else UNKNOWN
    # Any other word is "!", or the value of an unknown option, which has already given an unknown condition.
    return UNKNOWN if word.startswith("-") else None


def _addresses(what: PacketField, text: str, negated: bool) -> Condition:
    low, dash, high = text.partition("-")
    try:
        if dash:
            span = (int(ip_address(low)), int(ip_address(high)))
        else:
            network = ip_network(text, strict=False)
            span = (int(network.network_address), int(network.broadcast_address))
    except ValueError:
        return UNKNOWN
    return Condition(what, spans=(span,), negated=negated)


def _ports(what: PacketField, text: str, negated: bool) -> Condition:
    spans: list[Span] = []
    for part in text.split(","):
        low, _, high = part.partition(":")
        if not re.fullmatch(r"[0-9]{1,5}", low) or not re.fullmatch(r"[0-9]{0,5}", high):
            return UNKNOWN
        spans.append((int(low), int(high or low)))
    return Condition(what, spans=tuple(spans), negated=negated)


def _flags(mask: str, wanted: str, negated: bool) -> Condition:
    """Whether the flags fit the first packet of a connection, which has only SYN."""
    masks, set_ = set(mask.split(",")), set(wanted.split(",")) - {"NONE"}
    if not (masks | set_) <= SYN_OUT_OF:
        return UNKNOWN
    masked = {"SYN"} if masks & {"SYN", "ALL"} else set()
    return ALWAYS if (masked == set_) is not negated else NEVER
