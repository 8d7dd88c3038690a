"""Follows a packet through every chain at its hooks, and keeps all that may happen to it."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate

from overweave.core.frozen import frozen

from .rules import ADDRESSES, Address, Chain, Packet, Rule, RuleAction, Span, Table

RULES_LIMIT = 100_000
"""The most rules that are read for one packet and table. What later rules do is unknown."""
DEPTH_LIMIT = 100
"""The most chains inside each other. Kernels allow 16."""
GUARD = "overweave"
"""Our own tables. They drop what bypasses the tunnel, so the fault is the route and never their rule."""


@frozen
class Dropped:
    """A packet that is dropped. ``chain`` is the one at the hook, and ``rule`` is None if the chain's policy
    drops the packet. ``certain`` is False if the packet may also pass, because something about the rules is
    unknown. ``path`` has the chains that the packet went through, in order."""

    table: Table
    chain: Chain
    rule: Rule | None
    certain: bool
    path: tuple[str, ...]


@frozen
class _Outcome:
    """What may happen to the packet in a chain. It is accepted, gets to the end, or is dropped by a rule.
    ``drops`` has the first and the last such rule."""

    accepted: bool
    at_end: bool
    drops: tuple[Rule, ...]


def drops(tables: Iterable[Table], packet: Packet, *, guess: bool = False) -> Iterator[Dropped]:
    """Yields one for each chain at a hook that drops the packet or may do so, in the order of the hooks.

    A packet that one table accepts still has to pass all others. With ``guess``, rules that can't be judged
    are skipped.
    """
    hooks = packet.hooks
    families = (packet.family, "inet", "netdev")
    foreign = (table for table in tables if table.family in families and table.name != GUARD)
    met = [(table, chain) for table in foreign for chain in table.chains.values() if chain.hook in hooks]
    for table, chain in sorted(met, key=lambda entry: (hooks.index(entry[1].hook), entry[1].priority)):
        walk = _Walk(table.chains, packet, guess)
        outcome = walk.through(chain)
        by_policy = outcome.at_end and chain.policy is RuleAction.DROP
        if outcome.drops or by_policy:
            certain = not (outcome.accepted or (outcome.at_end and not by_policy))
            # If the drop is certain, the last rule drops whatever earlier ones may have let through.
            last = None if by_policy or not outcome.drops else outcome.drops[-1]
            first = outcome.drops[0] if outcome.drops else None
            yield Dropped(table, chain, last if certain else first, certain, tuple(walk.walked))


def address_ranges(tables: Iterable[Table]) -> Iterator[Span]:
    """The addresses that rules name. Between the edges of these ranges, all addresses are treated alike."""
    return (span for spans in _address_sets(tables) for span in spans)


def samples(tables: Iterable[Table], addresses: Iterable[Address]) -> list[Address]:
    """One of each group of addresses that the rules treat alike."""
    sets = []
    for spans in map(sorted, set(_address_sets(tables))):
        sets.append(([low for low, _ in spans], [-1, *accumulate((high for _, high in spans), max)]))
    groups: dict[tuple[int, ...], Address] = {}
    for address in addresses:
        number = int(address)
        inside = (number <= highs[bisect_right(lows, number)] for lows, highs in sets)
        groups.setdefault((address.version, *inside), address)
    return list(groups.values())


def _address_sets(tables: Iterable[Table]) -> Iterator[tuple[Span, ...]]:
    for rule in (rule for table in tables for chain in table.chains.values() for rule in chain.rules):
        yield from (condition.spans for condition in rule.conditions if condition.what in ADDRESSES)


class _Walk:
    def __init__(self, chains: Mapping[str, Chain], packet: Packet, guess: bool) -> None:
        self._guess = guess
        self._chains = chains
        self._packet = packet
        self._known: dict[str, _Outcome] = {}
        self._left = RULES_LIMIT
        self._depth = 0
        self.walked: dict[str, None] = {}

    def through(self, chain: Chain) -> _Outcome:
        if chain.name not in self._known:
            # A chain that jumps back to itself has no end, so anything may happen in it.
            self._known[chain.name] = _Outcome(True, True, ())
            self.walked[chain.name] = None
            self._depth += 1
            self._known[chain.name] = self._walk(chain)
            self._depth -= 1
        return self._known[chain.name]

    def _walk(self, chain: Chain) -> _Outcome:
        accepted, at_end = False, False
        drops: list[Rule] = []
        for rule in chain.rules:
            self._left -= 1
            if self._left < 0 or self._depth > DEPTH_LIMIT:
                return _Outcome(True, True, tuple(drops))
            if any(condition.holds(self._packet) is False for condition in rule.conditions):
                continue
            continues = any(condition.holds(self._packet) is None for condition in rule.conditions)
            if continues and self._guess:
                continue
            match rule.act:
                case RuleAction.ACCEPT:
                    accepted = True
                case RuleAction.DROP:
                    drops.append(rule)
                case RuleAction.RETURN:
                    at_end = True
                case RuleAction.JUMP | RuleAction.GOTO if rule.target in self._chains:
                    inner = self.through(self._chains[rule.target])
                    accepted |= inner.accepted
                    drops += inner.drops
                    if rule.act is RuleAction.GOTO:
                        at_end |= inner.at_end
                    else:
                        continues |= inner.at_end
                case RuleAction.NOTHING:
                    continues = True
                case _ if self._guess:
                    continues = True
                case _:
                    accepted, continues = True, True
                    drops.append(rule)
            if not continues:
                return _Outcome(accepted, at_end, (*drops[:1], *drops[1:][-1:]))
        return _Outcome(accepted, True, (*drops[:1], *drops[1:][-1:]))
