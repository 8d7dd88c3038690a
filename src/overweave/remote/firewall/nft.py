"""Reads tables from the output of `nft -j list ruleset`. A match that is not known becomes an unknown
condition, never an error."""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterator, Mapping
from dataclasses import replace
from ipaddress import ip_address, ip_network
from typing import Any

from overweave.core.grouping import group_by_key

from .rules import ALWAYS, NEVER, UNKNOWN, Chain, Condition, PacketField, Rule, RuleAction, Span, Table, Tool

FAMILIES = ("ip", "ip6", "inet", "netdev")
NON_TERMINAL_STATEMENTS = (
    "counter",
    "log",
    "comment",
    "mangle",
    "notrack",
    "set",
    "map",
    "ct helper",
    "ct timeout",
    "dup",
)
"""Statements after which a rule goes on."""
VERDICTS = {
    "accept": RuleAction.ACCEPT,
    "drop": RuleAction.DROP,
    "reject": RuleAction.DROP,
    "return": RuleAction.RETURN,
    "continue": RuleAction.NOTHING,
}
PAYLOAD_FIELDS = {
    **{(family, "saddr"): PacketField.SOURCE for family in ("ip", "ip6")},
    **{(family, "daddr"): PacketField.DESTINATION for family in ("ip", "ip6")},
    ("ip", "protocol"): PacketField.PROTOCOL,
    ("ip6", "nexthdr"): PacketField.PROTOCOL,
    **{(protocol, "dport"): PacketField.PORT for protocol in ("tcp", "udp", "th")},
    **{(protocol, "sport"): PacketField.SOURCE_PORT for protocol in ("tcp", "udp", "th")},
}
META_FIELDS = {
    "l4proto": PacketField.PROTOCOL,
    "iifname": PacketField.INTO,
    "iif": PacketField.INTO,
    "oifname": PacketField.OUT_OF,
    "oif": PacketField.OUT_OF,
}
NETWORK_PROTOCOLS = {"ipv4": "ip", "ip": "ip", "ipv6": "ip6", "ip6": "ip6", "arp": "arp"}
STATE_BY_CT_STATUS = {"dnat": "dnat", "snat": "snat", "seen-reply": "established", "assured": "established"}
NUMERIC_FIELDS = (PacketField.SOURCE, PacketField.DESTINATION, PacketField.PORT, PacketField.SOURCE_PORT)
PROTOCOL_NAMES = {6: "tcp", 17: "udp"}

Json = Any
TableKey = tuple[str, str]
"""Family and name of a table."""


class Unreadable(ValueError):
    """The text is not the output of nft."""


def parse_nft(
    text: str, listing: str = "", *, families: tuple[str, ...] = FAMILIES, skipped: Container[TableKey] = ()
) -> list[Table]:
    """Parse nft's JSON ruleset into tables, except the ``skipped`` ones.

    ``listing`` is the output of `nft -a list ruleset`, which has the text of each rule. Raises
    `Unreadable`.
    """
    try:
        objects = json.loads(text or '{"nftables": []}')["nftables"]
        return _RulesetParser(objects, _index_rule_texts(listing)).build_tables(families, skipped)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as e:
        raise Unreadable(f"nft printed something that makes no sense: {type(e).__name__}") from e


def _index_rule_texts(listing: str) -> dict[tuple[str, str, int], str]:
    """Return the text of each rule by family, table and handle."""
    texts: dict[tuple[str, str, int], str] = {}
    family = table = ""
    for line in listing.splitlines():
        if head := re.match(r"table (\S+) (\S+) \{", line):
            family, table = head[1], head[2]
        elif rule := re.match(r"\s+(\S.*) # handle ([0-9]{1,18})$", line):
            texts[family, table, int(rule[2])] = rule[1]
    return texts


class _RulesetParser:
    """Converts the objects of nft's JSON output into tables, resolving named sets and maps."""

    def __init__(self, objects: list[Json], texts: Mapping[tuple[str, str, int], str]) -> None:
        self._texts = texts
        self._of_kind = group_by_key(item for entry in objects for item in entry.items())
        self._sets = {
            (str(s["family"]), str(s["table"]), str(s["name"])): list(s.get("elem") or ())
            for kind in ("set", "map")
            for s in self._of_kind.get(kind, ())
        }

    def build_tables(self, families: tuple[str, ...], skipped: Container[TableKey]) -> list[Table]:
        rules: dict[tuple[TableKey, str], list[Rule]] = {}
        for raw in self._of_kind.get("rule", ()):
            key = (str(raw["family"]), str(raw["table"]))
            if key[0] in families and key not in skipped:
                rules.setdefault((key, str(raw["chain"])), []).extend(self._parse_rule(key, raw))
        chains: dict[TableKey, dict[str, Chain]] = {}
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
        return [
            Table(Tool.NFT, *key, table_chains)
            for key, table_chains in chains.items()
            if key[0] in families and key not in skipped
        ]

    def _parse_rule(self, key: TableKey, raw: Json) -> Iterator[Rule]:
        """Yield the parsed rule, or one rule per element if it looks up its verdict in a map."""
        handle = raw.get("handle")
        text = self._texts.get(
            (*key, handle if isinstance(handle, int) else -1), f"rule with handle {handle}"
        )
        conditions: list[Condition] = []
        for statement in raw["expr"]:
            # nft prints a statement as text if it has no JSON for it, such as a chain without a name.
            parts: Json = {statement: None} if isinstance(statement, str) else statement
            for kind, value in parts.items():
                if kind == "match":
                    conditions += self._parse_match(key, value)
                elif kind in VERDICTS:
                    yield Rule(text, tuple(conditions), VERDICTS[kind])
                    return
                elif kind in ("jump", "goto"):
                    yield Rule(text, tuple(conditions), RuleAction(kind), str(value["target"]))
                    return
                elif kind == "vmap":
                    for map_conditions, action, target in self._expand_verdict_map(key, value):
                        yield Rule(text, (*conditions, *map_conditions), action, target)
                    return
                elif kind in ("limit", "quota", "ct count"):
                    conditions.append(UNKNOWN)
                elif kind not in NON_TERMINAL_STATEMENTS:
                    yield Rule(text, (*conditions, UNKNOWN), RuleAction.UNKNOWN)
                    return
        yield Rule(text, tuple(conditions), RuleAction.NOTHING)

    def _parse_match(self, key: TableKey, raw: Json) -> Iterator[Condition]:
        """Yield the packet conditions of one nft match statement. ``key`` is the table in which named sets
        are looked up."""
        op, left, right = raw.get("op"), raw["left"], self._resolve_values(key, raw["right"])
        if op not in ("==", "!=", "in") or (op == "!=" and "concat" in left):
            yield UNKNOWN
            return
        *implied, last = _build_conditions(left, right)
        yield from implied
        yield last if last is NEVER else replace(last, negated=last.negated is not (op == "!="))

    def _resolve_values(self, key: TableKey, right: Json) -> list[Json]:
        """Return the values on the right side of a match, expanding a named set."""
        if isinstance(right, str) and right.startswith("@"):
            # The values of a set without a list are unknown: packets may fill it.
            return self._sets.get((*key, right[1:])) or [None]
        if isinstance(right, dict) and "set" in right:
            right = right["set"]
        return [_unwrap_set_element(r) for r in right] if isinstance(right, list) else [right]

    def _expand_verdict_map(
        self, key: TableKey, raw: Json
    ) -> Iterator[tuple[list[Condition], RuleAction, str]]:
        """Yield the conditions, action and target chain of each element of a verdict map."""
        for element in self._resolve_values(key, raw["data"]):
            if not isinstance(element, list) or len(element) != 2 or not isinstance(element[1], dict):
                yield [UNKNOWN], RuleAction.UNKNOWN, ""
                continue
            ((verdict, arguments),) = element[1].items()
            value, left = _unwrap_set_element(element[0]), raw["key"]
            if isinstance(left, dict) and "concat" in left:
                values = value["concat"] if isinstance(value, dict) else [None] * len(left["concat"])
                conditions = [
                    c
                    for part, v in zip(left["concat"], values, strict=True)
                    for c in _build_conditions(part, [v])
                ]
            else:
                conditions = list(_build_conditions(left, [value]))
            if verdict in ("jump", "goto"):
                yield conditions, RuleAction(verdict), str(arguments["target"])
            else:
                yield conditions, VERDICTS.get(verdict, RuleAction.UNKNOWN), ""


def _unwrap_set_element(element: Json) -> Json:
    """Return an element's value without what a set stores with it, such as a timeout."""
    return element["elem"]["val"] if isinstance(element, dict) and "elem" in element else element


def _build_conditions(left: Json, values: list[Json]) -> Iterator[Condition]:
    """Yield the packet conditions for an nft match of the expression ``left`` against ``values``.

    Implied conditions come first, and the comparison itself last. For example, ``tcp dport 22`` yields
    "the protocol is TCP", then "the port is 22".
    """
    if isinstance(left, dict) and "concat" in left:
        yield from _build_concat_conditions(left["concat"], values)
        return
    kind, details = next(iter(left.items())) if isinstance(left, dict) and len(left) == 1 else ("", {})
    values = [_unwrap_set_element(v) for v in values]
    packet_field = None
    if kind == "payload":
        header_field = (str(details.get("protocol")), str(details.get("field")))
        packet_field = PAYLOAD_FIELDS.get(header_field)
        if header_field[0] in ("ip", "ip6"):
            yield Condition(PacketField.FAMILY, names=(header_field[0],))
        if header_field[0] in ("icmp", "icmpv6", "arp", "ether", "vlan", "esp", "ah", "sctp"):
            yield UNKNOWN if header_field[0] in ("ether", "vlan") else NEVER
            return
    elif kind == "meta":
        key = str(details.get("key"))
        if key in ("nfproto", "protocol"):
            yield _build_name_condition(PacketField.FAMILY, values, NETWORK_PROTOCOLS)
            return
        packet_field = META_FIELDS.get(key)
    elif kind == "ct" and details.get("key") == "state":
        packet_field = PacketField.STATE
    elif kind == "ct" and details.get("key") == "status":
        yield _build_name_condition(PacketField.STATE, values, STATE_BY_CT_STATUS)
        return
    if packet_field is None:
        yield UNKNOWN
        return
    if kind == "payload" and details["protocol"] in ("tcp", "udp"):
        yield Condition(PacketField.PROTOCOL, names=(details["protocol"],))
    if packet_field in NUMERIC_FIELDS:
        spans = [_parse_span(v) for v in values]
        yield Condition(packet_field, spans=tuple(s for s in spans if s), partial=None in spans)
    else:
        names = [_parse_symbolic_value(v) for v in values]
        yield Condition(packet_field, names=tuple(n for n in names if n), partial=None in names)


def _build_concat_conditions(parts: list[Json], values: list[Json]) -> Iterator[Condition]:
    """Yield per-field conditions for matching an nft concatenation, such as ``a . b``, against a set of
    tuples.

    They are necessary but not sufficient, since ``a`` may fit one tuple and ``b`` another.
    """
    tuples = [
        v["concat"] if isinstance(v, dict) and "concat" in v else None
        for v in map(_unwrap_set_element, values)
    ]
    known = [element for element in tuples if element and len(element) == len(parts)]
    for index, part in enumerate(parts):
        for condition in _build_conditions(part, [element[index] for element in known]):
            yield replace(condition, partial=condition.partial or len(known) < len(tuples))
    yield ALWAYS if len(tuples) == 1 else UNKNOWN


def _build_name_condition(
    packet_field: PacketField, values: list[Json], name_by_value: Mapping[str, str]
) -> Condition:
    """Return the condition that a packet field has one of the nft ``values``, each translated through
    ``name_by_value``. A value without a translation is left out, and sets the condition's ``partial``
    flag."""
    names = [name_by_value.get(str(value)) for value in values]
    return Condition(packet_field, names=tuple(name for name in names if name), partial=None in names)


def _parse_span(value: Json) -> Span | None:
    """Return the integer range of a port, address, prefix or range, or None for any other value."""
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
            low, high = (_parse_span(end) for end in value["range"])
            return (low[0], high[1]) if low and high else None
    except ValueError:
        return None
    return None


def _parse_symbolic_value(value: Json) -> str | None:
    """Return a value as the name of a protocol, interface or state, or None if it has no known name."""
    if isinstance(value, int):
        return PROTOCOL_NAMES.get(value)
    return value if isinstance(value, str) and not value.startswith("@") else None
