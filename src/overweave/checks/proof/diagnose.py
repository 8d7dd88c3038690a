"""Finds the causes of red pairs: one of the `rules` explains each. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.core.findings import Finding
from overweave.core.ip import get_vxlan_overhead
from overweave.core.model import MTU_OPTION, VXLAN_OVERHEAD
from overweave.fleet.layers import Relays, find_outage_cause

from .agents import DirectedPair
from .matrix import Cause, Matrix
from .rules import CLEARTEXT_RULES, OUTAGE_BY_RULE, RULES, UNEXPLAINED_RULE, UNKNOWN_CAUSE, Rule
from .signs import IN_TUNNEL, DiagnosisContext, collect_pair_signs


def diagnose_causes(matrix: Matrix, context: DiagnosisContext) -> tuple[Cause, ...]:
    """Return the likely causes of a connectivity test's failures, by matching its symptoms against diagnosis
    rules.

    There is one cause for all pairs that a rule explains at the same place: all hosts, one host, or two
    hosts. Unencrypted traffic comes first, because hosts that encrypt drop it.
    """
    signs = {(p.source, p.target): collect_pair_signs(p, matrix, context) for p in matrix.pairs}
    failed_pairs = {(p.source, p.target) for p in matrix.red}
    unexplained = dict.fromkeys(pair for pair in signs if pair in failed_pairs)
    distinct: dict[tuple[str, str], Cause] = {}

    def add_causes(rule: Rule, matching: list[DirectedPair]) -> None:
        """Group the host pairs that match a diagnosis rule by location, and record one cause for each
        group."""
        for where, pairs in _group_pairs_by_location(matching, matrix.hosts):
            cause = _build_cause(rule, where, pairs, context)
            distinct.setdefault((cause.where, cause.seen), cause)

    for rule in RULES:
        candidates = [pair for pair in signs if pair not in failed_pairs] if rule.warns else list(unexplained)
        matching = [pair for pair in candidates if rule.signs <= signs[pair] and not rule.but & signs[pair]]
        add_causes(rule, matching)
        for pair in matching:
            unexplained.pop(pair, None)
        if matching and IN_TUNNEL in rule.signs:
            # The gossip stops with the tunnel, so the other direction soon lacks its FDB entries, too.
            unexplained = dict.fromkeys(pair for pair in unexplained if "-back u:udp-4789" not in signs[pair])
    # The pairs that are left lack only answers, so their other direction has the cause, unless that one is
    # left, too.
    add_causes(UNEXPLAINED_RULE, [(a, b) for a, b in unexplained if (b, a) in unexplained])
    return (*_diagnose_cleartext_traffic(matrix), *distinct.values())


def attribute_to_lower_layers(
    diagnosed: Sequence[Cause], outages: Sequence[Finding], relays: Relays
) -> tuple[Cause, ...]:
    """Replace the ``diagnosed`` causes of failed host pairs with the route, firewall or tunnel errors
    (``outages``) that explain them. The causes of the remaining pairs follow."""
    explained: dict[Finding, Cause] = {}
    remaining = []
    for cause in diagnosed:
        by_outage: dict[Finding | None, list[DirectedPair]] = {}
        for pair in cause.pairs if cause.rule in OUTAGE_BY_RULE else ():
            # All of them: the pair stays red until the last one is fixed.
            explaining = [
                candidate
                for candidate in outages
                if find_outage_cause(OUTAGE_BY_RULE[cause.rule], pair, [candidate], relays)
            ]
            for candidate in explaining or (None,):
                by_outage.setdefault(candidate, []).append(pair)
        if not by_outage:
            remaining.append(cause)
        for outage, pairs in by_outage.items():
            if outage is None:
                remaining.append(replace(cause, pairs=tuple(pairs)))
                continue
            merged = explained.get(outage) or Cause(
                cause.rule, cause.where, outage.seen, outage.fix, check=outage.check, host=outage.host
            )
            effects = (*merged.effects, f"{cause.where}: {describe_symptom(cause)}")
            explained[outage] = replace(merged, pairs=(*merged.pairs, *pairs), effects=effects)
    return (*(explained[outage] for outage in outages if outage in explained), *remaining)


def describe_symptom(cause: Cause) -> str:
    """Return what the proof has seen, without saying that nothing explains it."""
    if cause.rule == UNEXPLAINED_RULE.name:
        return "the proof is red"
    return cause.seen.removesuffix(f": {UNKNOWN_CAUSE}")


def _diagnose_cleartext_traffic(matrix: Matrix) -> list[Cause]:
    """Return one cause that names the hosts which sent unencrypted packets, or nothing if none did."""
    leaking = [host for host, sent in matrix.traffic.items() if sent.clear]
    where = "all hosts" if len(leaking) == len(matrix.hosts) > 2 else ", ".join(leaking)
    if not leaking:
        return []
    rule = CLEARTEXT_RULES[matrix.encryption]
    return [Cause(rule.name, where, rule.seen, rule.fix, rule.issues)]


def _group_pairs_by_location(
    pairs: list[DirectedPair], hosts: tuple[str, ...]
) -> Iterable[tuple[str, list[DirectedPair]]]:
    """Group failed pairs by the widest location whose pairs all fail: all hosts, one host (to it, from it, or
    both), or two hosts."""
    ungrouped = dict.fromkeys(pairs)
    all_pairs = [(a, b) for a in hosts for b in hosts if a != b]
    if len(hosts) > 2 and all(pair in ungrouped for pair in all_pairs):
        yield "all hosts", all_pairs
        return
    if len(hosts) > 2:
        for arrow in ("<->", "to", "from"):
            pairs_by_host = {host: _list_host_pairs(host, hosts, arrow) for host in hosts}
            fully_failed = {
                host: host_pairs
                for host, host_pairs in pairs_by_host.items()
                if all(pair in ungrouped for pair in host_pairs)
            }
            # Two hosts that only lost each other are one pair, not two faulty hosts.
            for host, there in fully_failed.items():
                if rest := [pair for pair in there if pair in ungrouped]:
                    yield host if arrow == "<->" else f"{arrow} {host}", rest
                    for pair in rest:
                        del ungrouped[pair]
    while ungrouped:
        a, b = next(iter(ungrouped))
        is_mutual = (b, a) in ungrouped
        yield (f"{a} <-> {b}" if is_mutual else f"{a} -> {b}"), [(a, b), *([(b, a)] if is_mutual else [])]
        ungrouped.pop((a, b))
        ungrouped.pop((b, a), None)


def _list_host_pairs(host: str, hosts: tuple[str, ...], direction: str) -> list[DirectedPair]:
    """List the directed pairs to a host, from it, or both, as ``direction`` says."""
    inwards = [(other, host) for other in hosts if other != host]
    outwards = [(host, other) for other in hosts if other != host]
    return {"<->": inwards + outwards, "to": inwards, "from": outwards}[direction]


def _build_cause(rule: Rule, location: str, pairs: list[DirectedPair], context: DiagnosisContext) -> Cause:
    """Build a cause by filling in a rule's texts for these pairs."""
    a, b = _describe_source_and_target(location, pairs)
    largest = min((context.largest[pair] for pair in pairs if pair in context.largest), default=0)
    values = {
        "a": a,
        "b": b,
        "at_a": context.vteps.get(a, a),
        "at_b": context.vteps.get(b, b),
        "why": next(
            (context.lost[name] for pair in pairs for name in pair if name in context.lost), "no answer"
        ),
        "largest": f"the underlay carries {largest} bytes at most" if largest else UNKNOWN_CAUSE,
        "smaller_mtu": _format_mtu_fix_hint(largest, context),
        "duplicates": "; ".join(
            sorted({text for host, text in context.duplicates.items() if any(host in pair for pair in pairs)})
        ),
        "vxlan": context.vxlan,
        "tunnel": context.tunnel,
    }
    return Cause(
        rule.name, location, rule.seen.format(**values), rule.fix.format(**values), rule.issues, tuple(pairs)
    )


def _describe_source_and_target(location: str, pairs: list[DirectedPair]) -> tuple[str, str]:
    """Return the words for the sending and the receiving side of failed host pairs, such as ("host1", "the
    others")."""
    if location == "all hosts":
        return "any host", "any other"
    if location.startswith("to "):
        return "the others", pairs[0][1]
    if " " not in location:
        return location, "the others"
    return (pairs[0][0], "the others") if location.startswith("from ") else pairs[0]


def _format_mtu_fix_hint(largest: int, context: DiagnosisContext) -> str:
    """Return advice for an MTU failure. ``largest`` is the largest packet that the underlay carried, or 0 if
    unknown."""
    if not largest:
        # To replace a network is too costly for a guess.
        return "`overweave preflight` measures the hosts' MTU; if that fits, look for a filter or a shaper"
    if not context.foreign:
        return "set `network: mtu:` to the smallest on the path and deploy with --replace-network"
    # Older engines leave no room for IPv6, and this value fits all.
    extra_overhead = (
        max(map(get_vxlan_overhead, context.vteps.values()), default=VXLAN_OVERHEAD) - VXLAN_OVERHEAD
    )
    mtu = largest - extra_overhead
    return f"recreate this network with `-o {MTU_OPTION}={mtu}`, or with `mtu: {mtu}` if `networks:` lists it"
