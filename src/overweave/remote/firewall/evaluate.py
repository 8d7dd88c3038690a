"""Follows a packet through every chain at its hooks, and keeps all that may happen to it."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate

from overweave.core.frozen import frozen

from .rules import ADDRESS_FIELDS, Address, Chain, Packet, Rule, RuleAction, Span, Table

MAX_EVALUATED_RULES = 100_000
"""The most rules that are read for one packet and table. What later rules do is unknown."""
MAX_CHAIN_DEPTH = 100
"""The maximum nesting of chains. Kernels allow 16."""
GUARD_TABLE = "overweave"
"""The name of Overweave's own tables. They drop what bypasses the tunnel, so the fault is the route and never
their rule."""


@frozen
class PacketDrop:
    """The place in a firewall where a packet is dropped.

    - ``chain``: the chain at the netfilter hook, by which the packet entered.
    - ``rule``: the rule that drops the packet; None if the chain's policy does.
    - ``certain``: False if the packet may also pass, because something about the rules is unknown.
    - ``path``: the chains that the packet went through, in order.
    """

    table: Table
    chain: Chain
    rule: Rule | None
    certain: bool
    path: tuple[str, ...]


@frozen
class _ChainOutcome:
    """The possible outcomes for a packet in a firewall chain. Several may apply if a rule can't be
    evaluated.

    - ``accepted``: whether a rule may accept the packet.
    - ``at_end``: whether the packet may leave the chain without a verdict.
    - ``drops``: the first and the last rule that may drop the packet.
    """

    accepted: bool
    at_end: bool
    drops: tuple[Rule, ...]


def find_packet_drops(
    tables: Iterable[Table], packet: Packet, *, skip_unknown: bool = False
) -> Iterator[PacketDrop]:
    """Yield a result for each base chain that drops the packet or may do so, in the order of the hooks.

    A packet that one table accepts still has to pass all others. With ``skip_unknown``, rules that can't be
    evaluated are skipped.
    """
    hooks = packet.hooks
    families = (packet.family, "inet", "netdev")
    foreign_tables = (table for table in tables if table.family in families and table.name != GUARD_TABLE)
    base_chains = [
        (table, chain) for table in foreign_tables for chain in table.chains.values() if chain.hook in hooks
    ]
    for table, chain in sorted(
        base_chains, key=lambda entry: (hooks.index(entry[1].hook), entry[1].priority)
    ):
        evaluator = _ChainEvaluator(table.chains, packet, skip_unknown)
        outcome = evaluator.evaluate_chain(chain)
        by_policy = outcome.at_end and chain.policy is RuleAction.DROP
        if outcome.drops or by_policy:
            certain = not (outcome.accepted or (outcome.at_end and not by_policy))
            # If the drop is certain, the last rule drops whatever earlier ones may have let through.
            last = None if by_policy or not outcome.drops else outcome.drops[-1]
            first = outcome.drops[0] if outcome.drops else None
            yield PacketDrop(table, chain, last if certain else first, certain, tuple(evaluator.walked))


def list_address_ranges(tables: Iterable[Table]) -> Iterator[Span]:
    """Yield every source or destination address range that the tables' rules match on. The firewall treats
    two addresses alike unless the boundary of such a range lies between them."""
    return (span for spans in _list_address_sets(tables) for span in spans)


def pick_sample_addresses(tables: Iterable[Table], addresses: Iterable[Address]) -> list[Address]:
    """Return one address from each group of addresses that the rules treat alike."""
    sets = []
    for spans in map(sorted, set(_list_address_sets(tables))):
        sets.append(([low for low, _ in spans], [-1, *accumulate((high for _, high in spans), max)]))
    groups: dict[tuple[int, ...], Address] = {}
    for address in addresses:
        number = int(address)
        inside = (number <= highs[bisect_right(lows, number)] for lows, highs in sets)
        groups.setdefault((address.version, *inside), address)
    return list(groups.values())


def _list_address_sets(tables: Iterable[Table]) -> Iterator[tuple[Span, ...]]:
    """Yield the ranges of each condition on a source or destination address."""
    for rule in (rule for table in tables for chain in table.chains.values() for rule in chain.rules):
        yield from (condition.spans for condition in rule.conditions if condition.what in ADDRESS_FIELDS)


class _ChainEvaluator:
    """Evaluates the chains of one table for one packet. ``walked`` has the visited chains in order."""

    def __init__(self, chains: Mapping[str, Chain], packet: Packet, guess: bool) -> None:
        self._guess = guess
        self._chains = chains
        self._packet = packet
        self._known: dict[str, _ChainOutcome] = {}
        self._left = MAX_EVALUATED_RULES
        self._depth = 0
        self.walked: dict[str, None] = {}

    def evaluate_chain(self, chain: Chain) -> _ChainOutcome:
        """Return what may happen to the packet in a chain, evaluating each chain only once."""
        if chain.name not in self._known:
            # A chain that jumps back to itself has no end, so anything may happen in it.
            self._known[chain.name] = _ChainOutcome(True, True, ())
            self.walked[chain.name] = None
            self._depth += 1
            self._known[chain.name] = self._evaluate_rules(chain)
            self._depth -= 1
        return self._known[chain.name]

    def _evaluate_rules(self, chain: Chain) -> _ChainOutcome:
        """Walk a chain's rules in order, following jumps, and return whether the packet may be accepted, be
        dropped or reach the end."""
        accepted, at_end = False, False
        drops: list[Rule] = []
        for rule in chain.rules:
            self._left -= 1
            if self._left < 0 or self._depth > MAX_CHAIN_DEPTH:
                return _ChainOutcome(True, True, tuple(drops))
            if any(condition.matches_packet(self._packet) is False for condition in rule.conditions):
                continue
            continues = any(condition.matches_packet(self._packet) is None for condition in rule.conditions)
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
                    inner = self.evaluate_chain(self._chains[rule.target])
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
                return _ChainOutcome(accepted, at_end, (*drops[:1], *drops[1:][-1:]))
        return _ChainOutcome(accepted, True, (*drops[:1], *drops[1:][-1:]))
