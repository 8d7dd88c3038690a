"""Reads tables from the output of `nft -j list ruleset`. A match that is not known becomes an unknown
condition, never an error."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import ip_address, ip_network
from typing import Any

from overweave.core.grouping import grouped

from .rules import ALWAYS, NEVER, UNKNOWN, Chain, Condition, PacketField, Rule, RuleAction, Span, Table, Tool

FAMILIES = ("ip", "ip6", "inet", "netdev")
NOTHING = ("counter", "log", "comment", "mangle", "notrack", "set", "map", "ct helper", "ct timeout", "dup")
"""Statements after which a rule goes on."""
VERDICTS = {
    "accept": RuleAction.ACCEPT,
    "drop": RuleAction.DROP,
    "reject": RuleAction.DROP,
    "return": RuleAction.RETURN,
    "continue": RuleAction.NOTHING,
}
FIELDS = {
    **{(family, "saddr"): PacketField.SOURCE for family in ("ip", "ip6")},
    **{(family, "daddr"): PacketField.DESTINATION for family in ("ip", "ip6")},
    ("ip", "protocol"): PacketField.PROTOCOL,
    ("ip6", "nexthdr"): PacketField.PROTOCOL,
    **{(protocol, "dport"): PacketField.PORT for protocol in ("tcp", "udp", "th")},
    **{(protocol, "sport"): PacketField.SOURCE_PORT for protocol in ("tcp", "udp", "th")},
}
META = {
    "l4proto": PacketField.PROTOCOL,
    "iifname": PacketField.INTO,
    "iif": PacketField.INTO,
    "oifname": PacketField.OUT_OF,
    "oif": PacketField.OUT_OF,
}
NETWORK_PROTOCOLS = {"ipv4": "ip", "ip": "ip", "ipv6": "ip6", "ip6": "ip6", "arp": "arp"}
STATUS = {"dnat": "dnat", "snat": "snat", "seen-reply": "established", "assured": "established"}
NUMBERS = (PacketField.SOURCE, PacketField.DESTINATION, PacketField.PORT, PacketField.SOURCE_PORT)
PROTOCOLS = {6: "tcp", 17: "udp"}

Json = Any
Key = tuple[str, str]
"""Family and name of a table."""


class Unreadable(ValueError):
    """The text is not the output of nft."""


def parse_nft(text: str, listing: str = "") -> list[Table]:
    """``listing`` is the output of `nft -a list ruleset`, which has the text of each rule. Raises
    `Unreadable`."""
    try:
        objects = json.loads(text or '{"nftables": []}')["nftables"]
        return _Ruleset(objects, _texts(listing)).tables()
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as e:
        raise Unreadable(f"nft printed something that makes no sense: {type(e).__name__}") from e


def _texts(listing: str) -> dict[tuple[str, str, int], str]:
    """The text of each rule by family, table and handle."""
    texts: dict[tuple[str, str, int], str] = {}
    family = table = ""
    for line in listing.splitlines():
        if head := re.match(r"table (\S+) (\S+) \{", line):
            family, table = head[1], head[2]
        elif rule := re.match(r"\s+(\S.*) # handle ([0-9]{1,18})$", line):
            texts[family, table, int(rule[2])] = rule[1]
    return texts


class _Ruleset:
    def __init__(self, objects: list[Json], texts: Mapping[tuple[str, str, int], str]) -> None:
        self._texts = texts
        self._of_kind = grouped(item for entry in objects for item in entry.items())
        self._sets = {
            (str(s["family"]), str(s["table"]), str(s["name"])): list(s.get("elem") or ())
            for kind in ("set", "map")
            for s in self._of_kind.get(kind, ())
        }

    def tables(self) -> list[Table]:
        rules: dict[tuple[Key, str], list[Rule]] = {}
        for raw in self._of_kind.get("rule", ()):
            key = (str(raw["family"]), str(raw["table"]))
            if key[0] in FAMILIES:
                rules.setdefault((key, str(raw["chain"])), []).extend(self._rules(key, raw))
        chains: dict[Key, dict[str, Chain]] = {}
        for raw in self._of_kind.get("chain", ()):
            key, name = (str(raw["family"]), str(raw["table"])), str(raw["name"])
            # A chain of type nat drops nothing.
            hook = "" if raw.get("type") == "nat" else str(raw.get("hook") or "")
            priority = raw.get("prio")
            chains.setdefault(key, {})[name] = Chain(
                name,
                tuple(rules.get((key, name), ())),
                hook,
                VERDICTS.get(str(raw.get("policy") or "accept"), RuleAction.ACCEPT),
                priority if isinstance(priority, int) else 0,
            )
        return [Table(Tool.NFT, *key, its) for key, its in chains.items() if key[0] in FAMILIES]

    def _rules(self, key: Key, raw: Json) -> Iterator[Rule]:
        """Yields several rules for one that looks up its verdict in a map."""
        handle = raw.get("handle")
        text = self._texts.get(
            (*key, handle if isinstance(handle, int) else -1), f"rule with handle {handle}"
        )
        conditions: list[Condition] = []
        for statement in raw["expr"]:
            for kind, value in statement.items():
                if kind == "match":
                    conditions += self._match(key, value)
                elif kind in VERDICTS:
                    yield Rule(text, tuple(conditions), VERDICTS[kind])
                    return
                elif kind in ("jump", "goto"):
                    yield Rule(text, tuple(conditions), RuleAction(kind), str(value["target"]))
                    return
                elif kind == "vmap":
                    for more, act, target in self._map(key, value):
                        yield Rule(text, (*conditions, *more), act, target)
                    return
                elif kind in ("limit", "quota", "ct count"):
                    conditions.append(UNKNOWN)
                elif kind not in NOTHING:
                    yield Rule(text, (*conditions, UNKNOWN), RuleAction.UNKNOWN)
                    return
        yield Rule(text, tuple(conditions), RuleAction.NOTHING)

    def _match(self, key: Key, raw: Json) -> Iterator[Condition]:
        op, left, right = raw.get("op"), raw["left"], self._resolved(key, raw["right"])
        if op not in ("==", "!=", "in") or (op == "!=" and "concat" in left):
            yield UNKNOWN
            return
        *implied, last = _conditions(left, right)
        yield from implied
        yield last if last is NEVER else replace(last, negated=last.negated is not (op == "!="))

    def _resolved(self, key: Key, right: Json) -> list[Json]:
        """The values on the right side of a match, also those of a named set."""
        if isinstance(right, str) and right.startswith("@"):
            # The values of a set without a list are unknown: packets may fill it.
            return self._sets.get((*key, right[1:])) or [None]
        if isinstance(right, dict) and "set" in right:
            right = right["set"]
        return [_value(r) for r in right] if isinstance(right, list) else [right]

    def _map(self, key: Key, raw: Json) -> Iterator[tuple[list[Condition], RuleAction, str]]:
        for element in self._resolved(key, raw["data"]):
            if not isinstance(element, list) or len(element) != 2 or not isinstance(element[1], dict):
                yield [UNKNOWN], RuleAction.UNKNOWN, ""
                continue
            ((verdict, arguments),) = element[1].items()
            value, left = _value(element[0]), raw["key"]
            if isinstance(left, dict) and "concat" in left:
                values = value["concat"] if isinstance(value, dict) else [None] * len(left["concat"])
                conditions = [
                    c for one, v in zip(left["concat"], values, strict=True) for c in _conditions(one, [v])
                ]
            else:
                conditions = list(_conditions(left, [value]))
            if verdict in ("jump", "goto"):
                yield conditions, RuleAction(verdict), str(arguments["target"])
            else:
                yield conditions, VERDICTS.get(verdict, RuleAction.UNKNOWN), ""


def _value(element: Json) -> Json:
    """A value without what a set stores with it, such as a timeout."""
    return element["elem"]["val"] if isinstance(element, dict) and "elem" in element else element


def _conditions(left: Json, values: list[Json]) -> Iterator[Condition]:
    """The last condition is that ``left`` is one of ``values``. Those before it must hold for a packet that
    has ``left`` at all: only a TCP packet has a TCP port."""
    if isinstance(left, dict) and "concat" in left:
        yield from _concatenated(left["concat"], values)
        return
    kind, about = next(iter(left.items())) if isinstance(left, dict) and len(left) == 1 else ("", {})
    values = [_value(v) for v in values]
    what = None
    if kind == "payload":
        where = (str(about.get("protocol")), str(about.get("field")))
        what = FIELDS.get(where)
        if where[0] in ("ip", "ip6"):
            yield Condition(PacketField.FAMILY, names=(where[0],))
        if where[0] in ("icmp", "icmpv6", "arp", "ether", "vlan", "esp", "ah", "sctp"):
            yield UNKNOWN if where[0] in ("ether", "vlan") else NEVER
            return
    elif kind == "meta":
        key = str(about.get("key"))
        if key in ("nfproto", "protocol"):
            yield _one_of(PacketField.FAMILY, values, NETWORK_PROTOCOLS)
            return
        what = META.get(key)
    elif kind == "ct" and about.get("key") == "state":
        what = PacketField.STATE
    elif kind == "ct" and about.get("key") == "status":
        yield _one_of(PacketField.STATE, values, STATUS)
        return
    if what is None:
        yield UNKNOWN
        return
    if kind == "payload" and about["protocol"] in ("tcp", "udp"):
        yield Condition(PacketField.PROTOCOL, names=(about["protocol"],))
    if what in NUMBERS:
        spans = [_span(v) for v in values]
        yield Condition(what, spans=tuple(s for s in spans if s), partial=None in spans)
    else:
        names = [_name(v) for v in values]
        yield Condition(what, names=tuple(n for n in names if n), partial=None in names)


def _concatenated(parts: list[Json], values: list[Json]) -> Iterator[Condition]:
    """Conditions for ``a . b`` being one of several pairs. ``a`` may fit one pair and ``b`` another, so they
    are not sufficient."""
    tuples = [v["concat"] if isinstance(v, dict) and "concat" in v else None for v in map(_value, values)]
    known = [one for one in tuples if one and len(one) == len(parts)]
    for index, part in enumerate(parts):
        for condition in _conditions(part, [one[index] for one in known]):
            yield replace(condition, partial=condition.partial or len(known) < len(tuples))
    yield ALWAYS if len(tuples) == 1 else UNKNOWN


def _one_of(what: PacketField, values: list[Json], known: Mapping[str, str]) -> Condition:
    names = [known.get(str(value)) for value in values]
    return Condition(what, names=tuple(name for name in names if name), partial=None in names)


def _span(value: Json) -> Span | None:
    """The range of a value, or None if it is not known."""
    if isinstance(value, bool):
        return None
    if isinstance(value, int):
        return (value, value)
    try:
        if isinstance(value, str):
            address = int(ip_address(value))
            return (address, address)
        if isinstance(value, dict) and "prefix" in value:
            network = ip_network(f"{value['prefix']['addr']}/{value['prefix']['len']}", strict=False)
            return (int(network.network_address), int(network.broadcast_address))
        if isinstance(value, dict) and "range" in value:
            low, high = (_span(end) for end in value["range"])
            return (low[0], high[1]) if low and high else None
    except ValueError:
        return None
    return None


def _name(value: Json) -> str | None:
    if isinstance(value, int):
        return PROTOCOLS.get(value)
    return value if isinstance(value, str) and not value.startswith("@") else None
