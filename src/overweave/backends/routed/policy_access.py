"""Compares two policies by the access that they allow, whatever the form of their rules. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_network

from overweave.agent.model.policy import (
    ANYBODY,
    CONTAINERS,
    EGRESS,
    EVERY_CONTAINER,
    HOSTS,
    INGRESS,
    PROTOCOLS,
    RANGES,
    Allow,
    Ports,
    Rule,
    describe_selector,
)
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line

Selector = tuple[str, ...]
Peer = tuple[str, tuple[str, ...]]
"""The kind and the values of an `Allow`, with at most one host or range."""
PortsByPeer = dict[Peer, list[Ports]]
OTHER_PROTOCOLS = Ports("other protocols")
ALL_PORTS = [*map(Ports, PROTOCOLS), OTHER_PROTOCOLS]
UNRESTRICTED: PortsByPeer = {(ANYBODY, ()): ALL_PORTS}


class SelectorIndex:
    """An index of a network policy's container selectors, to find those that match a container without trying
    all of them."""

    def __init__(self, selectors: Collection[Selector]) -> None:
        counts = Counter(term for selector in selectors for term in selector)
        self._by_rarest_term = group_by_key(
            (min(indexed, key=counts.__getitem__), indexed) for indexed in selectors
        )

    def find_matching(self, terms: Collection[str]) -> list[Selector]:
        """Return the selectors that match a container with the attributes ``terms``, such as its labels."""
        # Whatever has the label role=db also has the label role.
        implied = {EVERY_CONTAINER, *terms, *(term.partition("=")[0] for term in terms)}
        candidates = (
            candidate for term in sorted(implied) for candidate in self._by_rarest_term.get(term, ())
        )
        return [selector for selector in candidates if implied.issuperset(selector)]


class _Grants:
    """The ports that the ``allow`` entries of network policy rules open, for each peer (containers, host or
    address range)."""

    def __init__(self, allows: Iterable[Allow]) -> None:
        self.ports = group_by_key(
            (peer, span)
            for allow in allows
            for peer in _split_peers(allow)
            for span in allow.ports or ALL_PORTS
        )
        self._index = SelectorIndex([values for kind, values in self.ports if kind == CONTAINERS])

    def find_ports(self, peer: Peer) -> list[Ports]:
        """Return the ports that are open to a peer, or to a wider peer that includes it."""
        kind, values = peer
        covering: list[Peer] = [(ANYBODY, ())]
        if kind == CONTAINERS:
            covering += [(kind, selector) for selector in self._index.find_matching(values)]
        elif kind == HOSTS:
            covering += [peer, (kind, ())]
        elif kind == RANGES:
            network = ip_network(values[0])
            covering += [(kind, (str(network.supernet(bits)),)) for bits in range(network.prefixlen + 1)]
        return [span for covering_peer in covering for span in self.ports.get(covering_peer, ())]


class _DirectedRules:
    """A network policy's rules for either ingress or egress, indexed by container selector."""

    def __init__(self, rules: Iterable[Rule], direction: str) -> None:
        by_selector = group_by_key((rule.selector, rule) for rule in rules if rule.direction == direction)
        self.grants = {
            selector: _Grants(allow for rule in alike for allow in rule.allow)
            for selector, alike in by_selector.items()
        }
        self.index = SelectorIndex(self.grants)

    def find_gains(
        self, subject: Selector, before: _DirectedRules, added: Mapping[Selector, PortsByPeer]
    ) -> PortsByPeer:
        """Return the access that the containers matching ``subject`` gain when these rules replace
        ``before``, as ports by peer.

        ``added`` has each selector's new or changed allow entries; unchanged entries can't allow more.
        """
        old_grants = [before.grants[selector] for selector in before.index.find_matching(subject)]
        if not old_grants:
            return {}
        candidates = [added[selector] for selector in self.index.find_matching(subject)] or [UNRESTRICTED]
        allowed = group_by_key(
            (peer, span) for candidate in candidates for peer, spans in candidate.items() for span in spans
        )
        gains = {
            peer: _subtract_ports(spans, [span for grants in old_grants for span in grants.find_ports(peer)])
            for peer, spans in allowed.items()
        }
        return {peer: spans for peer, spans in gains.items() if spans}

    def find_added(self, selector: Selector, before: _DirectedRules) -> PortsByPeer:
        """Return the allow entries of ``selector`` that are new or changed since the older rules
        ``before``, as ports by peer."""
        old = before.grants[selector].ports if selector in before.grants else {}
        return {peer: spans for peer, spans in self.grants[selector].ports.items() if old.get(peer) != spans}


def list_new_access(
    old: Sequence[Rule], new: Sequence[Rule], containers: Collection[frozenset[str]] = ()
) -> list[str]:
    """List the connections that the ``new`` policy rules allow and the ``old`` ones don't, as in ``anybody ->
    role=db tcp/80``.

    ``containers`` has the attributes, such as labels, of each running container. A container that two
    selectors match may gain access that neither selector gains alone.
    """
    lines = []
    for direction in (INGRESS, EGRESS):
        before, after = _DirectedRules(old, direction), _DirectedRules(new, direction)
        selector_index = SelectorIndex({*before.grants, *after.grants})
        combined = {tuple(sorted(set().union(*selector_index.find_matching(terms)))) for terms in containers}
        subjects = sorted({*before.grants, *after.grants, *combined} - {()})
        added = {selector: after.find_added(selector, before) for selector in after.grants}
        gains = {subject: after.find_gains(subject, before, added) for subject in subjects}
        for subject in subjects:
            # Two spellings of one selector match each other, and must not both be left out.
            matching = selector_index.find_matching(subject)
            wider = [gains[other] for other in matching if subject not in selector_index.find_matching(other)]
            for peer, ports in gains[subject].items():
                if not any(other.get(peer) == ports for other in wider):
                    lines.append(_describe_access(direction, subject, peer, ports))
    return lines


def _subtract_ports(spans: Sequence[Ports], removed: Sequence[Ports]) -> list[Ports]:
    """Return the port ranges that are left of ``spans`` without the ranges ``removed``."""
    remaining = []
    holes = sorted(set(removed))
    for protocol, first, last in sorted(set(spans).difference(removed)):
        for hole in holes:
            if hole.protocol == protocol and hole.first <= last and hole.last >= first:
                # No connection has the port 0.
                if hole.first > max(first, 1):
                    remaining.append(Ports(protocol, max(first, 1), hole.first - 1))
                first = hole.last + 1
        if first <= last:
            remaining.append(Ports(protocol, first, last))
    return remaining


def _split_peers(allow: Allow) -> list[Peer]:
    """Return the peers that a policy's allow entry names, with each host or address range as a separate
    peer."""
    if allow.kind in (HOSTS, RANGES) and allow.values:
        return [(allow.kind, (value,)) for value in allow.values]
    return [(allow.kind, allow.values)]


def describe_rule(rule: Rule) -> Iterator[str]:
    """Yield a line such as ``anybody -> role=db tcp/80`` for each peer that a policy rule allows."""
    for peer, ports in _Grants(rule.allow).ports.items():
        yield _describe_access(rule.direction, rule.selector, peer, ports)
    if not rule.allow:
        yield _describe_access(rule.direction, rule.selector, ("nobody", ()), ())


def _describe_access(direction: str, selector: Selector, peer: Peer, ports: Sequence[Ports]) -> str:
    """Format an allowed connection as ``client -> server ports``."""
    ends = _describe_peer(peer), _describe_peer((CONTAINERS, selector))
    client, server = ends if direction == INGRESS else ends[::-1]
    if OTHER_PROTOCOLS in ports:
        closed = ", ".join(map(str, _subtract_ports(ALL_PORTS, ports)))
        listed = f"all ports except {closed}" if closed else "all ports"
    else:
        listed = ", ".join(map(str, ports))
    return to_safe_line(f"{client} -> {server} {listed}".strip(), 500)


def _describe_peer(peer: Peer) -> str:
    """Describe one side of an allowed connection, as in ``role=db``, ``host web1`` or an address range."""
    kind, values = peer
    if kind == CONTAINERS:
        parts = (describe_selector([term]) for term in values if term != EVERY_CONTAINER or len(values) == 1)
        return " and ".join(part.removeprefix("label ") if "=" in part else part for part in parts)
    if kind == HOSTS:
        return f"host {values[0]}" if values else "all hosts"
    return values[0] if values else kind
