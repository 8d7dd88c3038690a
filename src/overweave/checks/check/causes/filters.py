"""Finds the rule that drops, translates or untracks a packet. Pure.

A rule of iptables counts if the packet can reach it and its counter has moved: either alone would also blame
rules that only other traffic hits. Rules of nft have no counters by default, so they are only evaluated.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.agent.model.record_json import is_ip
from overweave.core.findings import Finding
from overweave.remote.firewall.evaluate import PacketDrop, find_packet_drops
from overweave.remote.firewall.remedy import describe_rule
from overweave.remote.firewall.rules import Packet, PacketField, Rule, RuleAction, Table, Tool

from .places import RULE, Place

NEW_TARGET, NEW_SOURCE = r" -j (DNAT|REDIRECT)\b", r" -j (SNAT|MASQUERADE)\b"
UNTRACKED = r" -j (NOTRACK|CT .*--(notrack|zone))"


def describe_packet(packet: Packet) -> str:
    if packet.established:
        return f"the answer to {packet.destination}"
    return f"{packet.protocol} {packet.port} to {packet.destination}"


def find_drops(place: Place, packet: Packet, *, bridged: bool = False) -> Iterator[tuple[Finding, bool]]:
    """Yield a cause for each chain that may drop the packet, and whether it certainly does. ``bridged`` asks
    the tables of the bridge family in place of the others."""
    tables = (table for table in place.tables if (table.family == "bridge") is bridged)
    for drop in find_packet_drops((replace(t, family="inet") if bridged else t for t in tables), packet):
        if drop.rule and drop.rule.act is not RuleAction.DROP:
            continue
        hook = "" if drop.rule else f"at the {drop.chain.hook} hook, "
        verb = "drops" if drop.certain else "probably drops"
        yield place.blame(RULE, f"{hook}{describe_rule(drop)} {verb} {describe_packet(packet)}"), drop.certain


def find_hit_rule(place: Place, packet: Packet, action: str) -> str:
    """Return the rule of iptables that the packet has hit, and that matches the pattern ``action``; or ""."""

    def mark_rule(rule: Rule) -> Rule:
        # Whether the destination is local depends on NAT, and the counter has settled it.
        conditions = tuple(c for c in rule.conditions if c.what is not PacketField.TO_HOST)
        if re.search(action, rule.text):
            return Rule(rule.text, conditions, RuleAction.DROP)
        ends_chain = rule.act is RuleAction.DROP or re.search(f"{NEW_TARGET}|{NEW_SOURCE}", rule.text)
        return replace(rule, conditions=conditions, act=RuleAction.ACCEPT if ends_chain else rule.act)

    def mark_table(table: Table) -> Table:
        chains = {n: replace(c, rules=tuple(map(mark_rule, c.rules))) for n, c in table.chains.items()}
        return replace(table, chains=chains)

    # The evaluator looks for drops, so the wanted rules pose as such.
    hits: Iterator[PacketDrop] = find_packet_drops(
        (mark_table(table) for table in place.tables if table.tool is not Tool.NFT), packet
    )
    return next((hit.rule.text for hit in hits if hit.rule and hit.certain), "")


def translate_destination(packet: Packet, rule: str) -> Packet:
    """Return the packet as a DNAT rule leaves it, or unchanged for any other rule."""
    if not (new := re.search(r"--to-destination ([0-9.]*)(?::([0-9]{1,5}))?", rule)):
        return packet
    address = IPv4Address(new[1]) if is_ip(new[1]) else packet.destination
    return replace(packet, destination=address, port=int(new[2] or packet.port), dnat=not packet.outgoing)


def find_untracking(place: Place, packet: Packet) -> Iterator[Finding]:
    """Yield the rule that keeps NAT from working for the packet, if there is one."""
    if rule := find_hit_rule(place, packet, UNTRACKED):
        yield place.blame(RULE, f"`{rule}` hides {describe_packet(packet)} from the tracking that NAT needs")
