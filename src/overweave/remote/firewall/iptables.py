"""Reads tables from the output of `iptables-save`. A match that is not known becomes an unknown condition,
never an error."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from .rules import ALWAYS, NEVER, UNKNOWN, Act, Chain, Condition, Rule, Span, Table, Tool, What

PRIORITIES = {"raw": -300, "mangle": -150, "nat": -100, "filter": 0, "security": 50}
PROTOCOLS = {"6": "tcp", "17": "udp", "1": "icmp", "58": "ipv6-icmp"}

ACTS = {"ACCEPT": Act.ACCEPT, "DROP": Act.DROP, "REJECT": Act.DROP, "TARPIT": Act.DROP, "RETURN": Act.RETURN}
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
            policy=ACTS.get(policies.get(name, "-"), Act.ACCEPT),
            priority=PRIORITIES.get(table, 0),
        )
        for name, rules_of_chain in rules.items()
    }


def _rule(text: str) -> Rule:
    try:
        words = shlex.split(text)[2:]
    except ValueError:
        return Rule(text, (UNKNOWN,), Act.UNKNOWN)
    reading = _Reading(words)
    reading.run()
    return Rule(text, tuple(reading.conditions), reading.act, reading.target)


@dataclass
class _Reading:
    """Reads the words of one rule from left to right."""

    words: list[str]
    conditions: list[Condition] = field(default_factory=list)
    act: Act = Act.NOTHING
    target: str = ""

    def run(self) -> None:
        negated = False
        while self.words:
            word = self.words.pop(0)
            if word == "!":
                negated = True
                continue
            if word in ("-j", "-g"):
                self._goes(word, self._value())
                return
            self.conditions += self._read(word, negated)
            negated = False

    def _value(self) -> str:
        return self.words.pop(0) if self.words else ""

    def _goes(self, word: str, target: str) -> None:
        if target in HARMLESS:
            return
        self.act = ACTS.get(target, Act.GOTO if word == "-g" else Act.JUMP)
        self.target = target

    def _read(self, word: str, negated: bool) -> Iterator[Condition]:
        match word:
            case "-p":
                value = self._value()
                name = PROTOCOLS.get(value, value)
                yield (
                    ALWAYS
                    if name in ("all", "0")
                    else Condition(What.PROTOCOL, names=(name,), negated=negated)
                )
            case "-s":
                yield _addresses(What.SOURCE, self._value(), negated)
            case "-d":
                yield _addresses(What.DESTINATION, self._value(), negated)
            case "--src-range":
                yield _addresses(What.SOURCE, self._value(), negated)
            case "--dst-range":
                yield _addresses(What.DESTINATION, self._value(), negated)
            case "-i":
                yield Condition(What.INTO, names=(_prefix(self._value()),), negated=negated)
            case "-o":
                yield Condition(What.OUT_OF, names=(_prefix(self._value()),), negated=negated)
            case "--dport" | "--dports":
                yield _ports(What.PORT, self._value(), negated)
            case "--sport" | "--sports":
                yield _ports(What.SOURCE_PORT, self._value(), negated)
            case "--ctstate" | "--state":
                states = tuple(self._value().lower().split(","))
                yield Condition(What.STATE, names=states, negated=negated)
            case "--dst-type":
                yield _local(self._value(), What.TO_HOST, negated)
            case "--src-type":
                yield _local(self._value(), What.FROM_HOST, negated)
            case "--tcp-flags":
                yield _flags(self._value(), self._value(), negated)
            case "--comment":
                self._value()
            case "-f":
                yield ALWAYS if negated else NEVER
            case "--rt-type":
                # No packet of ours has a routing header. ufw drops those before anything else.
                self._value()
                yield NEVER
            case "-m":
                if self._value() not in WITHOUT_MEANING:
                    yield UNKNOWN
            case _ if word.startswith("-"):
                yield UNKNOWN
            # Any other word is the value of an unknown option, which has already given an unknown condition.


def _prefix(interface: str) -> str:
    return f"{interface[:-1]}*" if interface.endswith("+") else interface


def _addresses(what: What, text: str, negated: bool) -> Condition:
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


def _ports(what: What, text: str, negated: bool) -> Condition:
    spans: list[Span] = []
    for part in text.split(","):
        low, _, high = part.partition(":")
        if not re.fullmatch(r"[0-9]{1,5}", low) or not re.fullmatch(r"[0-9]{0,5}", high):
            return UNKNOWN
        spans.append((int(low), int(high or low)))
    return Condition(what, spans=tuple(spans), negated=negated)


def _local(kinds: str, here: What, negated: bool) -> Condition:
    """Whether an address is of a kind, such as LOCAL. ``here`` is the side of the packet that has it."""
    if kinds == "LOCAL":
        return Condition(here, negated=negated)
    return UNKNOWN


def _flags(mask: str, wanted: str, negated: bool) -> Condition:
    """Whether the flags fit the first packet of a connection, which has only SYN."""
    masks, set_ = set(mask.split(",")), set(wanted.split(",")) - {"NONE"}
    if not (masks | set_) <= SYN_OUT_OF:
        return UNKNOWN
    masked = {"SYN"} if masks & {"SYN", "ALL"} else set()
    return ALWAYS if (masked == set_) is not negated else NEVER
