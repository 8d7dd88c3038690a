"""Finds the causes of red pairs: one of the `rules` explains each. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.core.findings import Finding
from overweave.core.ip import vxlan_overhead
from overweave.core.model import MTU_OPTION, VXLAN_OVERHEAD
from overweave.overlay.layers import Relays, cause_of

from .agents import Directed
from .matrix import Cause, Matrix
from .rules import FOLLOWS, IN_CLEAR, RULES, UNEXPLAINED, Rule
from .signs import IN_TUNNEL, Context, of_pair


def causes(matrix: Matrix, context: Context) -> tuple[Cause, ...]:
    """One cause for all pairs that a rule explains at the same place: all hosts, one host, or two hosts. What
    goes in clear comes first: hosts that encrypt drop it."""
    signs = {(p.source, p.target): of_pair(p, matrix, context) for p in matrix.pairs}
    red = {(p.source, p.target) for p in matrix.red}
    left = dict.fromkeys(pair for pair in signs if pair in red)
    distinct: dict[tuple[str, str], Cause] = {}

    def add(rule: Rule, matching: list[Directed]) -> None:
        for where, pairs in _places(matching, matrix.hosts):
            cause = _explain(rule, where, pairs, context)
            distinct.setdefault((cause.where, cause.seen), cause)

    for rule in RULES:
        among = [pair for pair in signs if pair not in red] if rule.warns else list(left)
        matching = [pair for pair in among if rule.signs <= signs[pair] and not rule.but & signs[pair]]
        add(rule, matching)
        for pair in matching:
            left.pop(pair, None)
        if matching and IN_TUNNEL in rule.signs:
            # The gossip stops with the tunnel, so the other direction soon lacks its FDB entries, too.
            left = dict.fromkeys(pair for pair in left if "-back u:udp-4789" not in signs[pair])
    # The pairs that are left lack only answers, so their other direction has the cause, unless that one is
    # left, too.
    add(UNEXPLAINED, [(a, b) for a, b in left if (b, a) in left])
    return (*_in_clear(matrix), *distinct.values())


def with_lower_layers(
    found: Sequence[Cause], outages: Sequence[Finding], relays: Relays
) -> tuple[Cause, ...]:
    """The ``outages`` that explain red pairs, and then the causes of the pairs that are left."""
    explained: dict[Finding, Cause] = {}
    left = []
    for cause in found:
        by_outage: dict[Finding | None, list[Directed]] = {}
        for pair in cause.pairs if cause.rule in FOLLOWS else ():
            # All of them: the pair stays red until the last one is fixed.
            cutting = [one for one in outages if cause_of(FOLLOWS[cause.rule], pair, [one], relays)]
            for one in cutting or (None,):
                by_outage.setdefault(one, []).append(pair)
        if not by_outage:
            left.append(cause)
        for outage, pairs in by_outage.items():
            if outage is None:
                left.append(replace(cause, pairs=tuple(pairs)))
                continue
            known = explained.get(outage) or Cause(
                cause.rule, cause.where, outage.seen, outage.fix, check=outage.check, host=outage.host
            )
            effects = (*known.effects, f"{cause.where}: {cause.seen}")
            explained[outage] = replace(known, pairs=(*known.pairs, *pairs), effects=effects)
    return (*(explained[outage] for outage in outages if outage in explained), *left)


def _in_clear(matrix: Matrix) -> list[Cause]:
    leaking = [host for host, sent in matrix.traffic.items() if sent.clear]
    where = "all hosts" if len(leaking) == len(matrix.hosts) > 2 else ", ".join(leaking)
    if not leaking:
        return []
    rule = IN_CLEAR[matrix.encryption]
    return [Cause(rule.name, where, rule.seen, rule.fix, rule.issues)]


def _places(pairs: list[Directed], hosts: tuple[str, ...]) -> Iterable[tuple[str, list[Directed]]]:
    """Group pairs by the widest place of which all pairs are there: all hosts, one host (to it, from it,
    or both), or two hosts."""
    left = dict.fromkeys(pairs)
    everything = [(a, b) for a in hosts for b in hosts if a != b]
    if len(hosts) > 2 and all(pair in left for pair in everything):
        yield "all hosts", everything
        return
    if len(hosts) > 2:
        for arrow in ("<->", "to", "from"):
            around = {host: _around(host, hosts, arrow) for host in hosts}
            full = {host: there for host, there in around.items() if all(pair in left for pair in there)}
            # Two hosts that only lost each other are one pair, not two faulty hosts.
            for host, there in full.items():
                if rest := [pair for pair in there if pair in left]:
                    yield host if arrow == "<->" else f"{arrow} {host}", rest
                    for pair in rest:
                        del left[pair]
    while left:
        a, b = next(iter(left))
        both = (b, a) in left
        yield (f"{a} <-> {b}" if both else f"{a} -> {b}"), [(a, b), *([(b, a)] if both else [])]
        left.pop((a, b))
        left.pop((b, a), None)


def _around(host: str, hosts: tuple[str, ...], arrow: str) -> list[Directed]:
    to = [(other, host) for other in hosts if other != host]
    outwards = [(host, other) for other in hosts if other != host]
    return {"<->": to + outwards, "to": to, "from": outwards}[arrow]


def _explain(rule: Rule, where: str, pairs: list[Directed], context: Context) -> Cause:
    a, b = _hosts_named(where, pairs)
    largest = min((context.largest[pair] for pair in pairs if pair in context.largest), default=0)
    values = {
        "a": a,
        "b": b,
        "at_a": context.vteps.get(a, a),
        "at_b": context.vteps.get(b, b),
        "why": next(
            (context.lost[name] for pair in pairs for name in pair if name in context.lost), "no answer"
        ),
        "largest": f"the underlay carries {largest} bytes at most" if largest else "the cause is unknown",
        "smaller_mtu": _smaller_mtu(largest, context),
        "vxlan": context.vxlan,
        "tunnel": context.tunnel,
    }
    return Cause(
        rule.name, where, rule.seen.format(**values), rule.fix.format(**values), rule.issues, tuple(pairs)
    )


def _hosts_named(where: str, pairs: list[Directed]) -> tuple[str, str]:
    if where == "all hosts":
        return "any host", "any other"
    if where.startswith("to "):
        return "the others", pairs[0][1]
    if " " not in where:
        return where, "the others"
    return (pairs[0][0], "the others") if where.startswith("from ") else pairs[0]


def _smaller_mtu(largest: int, context: Context) -> str:
    if not largest:
        # To replace a network is too costly for a guess.
        return "`fab preflight` measures the hosts' MTU; if that fits, look for a filter or a shaper"
    if not context.foreign:
        return "set `network: mtu:` to the smallest on the path and deploy with --replace-network"
    # Engines take 50 bytes off the option, whatever VXLAN needs.
    more = max(map(vxlan_overhead, context.vteps.values()), default=VXLAN_OVERHEAD) - VXLAN_OVERHEAD
    mtu = largest - more
    return f"recreate this network with `-o {MTU_OPTION}={mtu}`, or with `mtu: {mtu}` if `networks:` lists it"
