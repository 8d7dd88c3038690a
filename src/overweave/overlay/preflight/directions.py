"""Groups directions between hosts by what they have in common, so that one cause is reported once. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped

Direction = tuple[str, str]
MANY = 12
"""Up to this many directions without a common host get a finding each. More than that share one."""
NAMED = 5
"""The most hosts that one sentence names."""


@frozen
class Group:
    """Directions with one cause. ``host`` is the one that they have in common; ``peer`` is set for a single
    direction. ``one_way``: a single direction whose reverse is fine."""

    directions: tuple[Direction, ...]
    host: str = ""
    peer: str = ""
    one_way: bool = False

    @property
    def into(self) -> bool:
        """Whether ``host`` is where some of them end."""
        return any(to == self.host for _, to in self.directions)

    @property
    def out_of(self) -> bool:
        return any(from_ == self.host for from_, _ in self.directions)

    @property
    def peers(self) -> tuple[str, ...]:
        """The other hosts, in order."""
        return tuple(dict.fromkeys(n for d in self.directions for n in d if n != self.host))


def groups(failing: Collection[Direction], measured: Collection[Direction]) -> Iterator[Group]:
    """The fewest groups that hold all ``failing`` directions, which are among those ``measured``. First all
    directions at once; then hosts whose directions all fail, both ways, inwards or outwards; then single
    directions."""
    if not failing:
        return
    order = dict.fromkeys(measured)
    whole = order.keys() & failing
    left = {direction: None for direction in order if direction in whole}
    hosts = grouped((name, direction) for direction in order for name in direction)
    targets = {to for _, to in order}
    if len(left) == len(order) and len(hosts) > 2 and len(targets) > 1:
        yield Group(tuple(left))
        return
    for inwards, outwards in ((True, True), (True, False), (False, True)):
        for host, own in hosts.items():
            on_host = [d for d in own if (inwards and d[1] == host) or (outwards and d[0] == host)]
            if not whole.issuperset(on_host) or left.keys().isdisjoint(on_host):
                continue
            peers = {name for direction in on_host for name in direction} - {host}
            if len(peers) < 2 or (inwards and outwards and len(on_host) < 2 * len(peers)):
                continue
            yield Group(tuple(on_host), host)
            for direction in on_host:
                left.pop(direction, None)
    if len(left) > MANY:
        yield Group(tuple(left))
        return
    for a, b in left:
        yield Group(((a, b),), a, b, one_way=(b, a) in order and (b, a) not in whole)


def some_names(hosts: Collection[str]) -> str:
    """``host1, host2 and 3 more``."""
    listed = list(hosts)
    if len(listed) <= NAMED:
        return " and ".join(filter(None, (", ".join(listed[:-1]), *listed[-1:])))
    return f"{', '.join(listed[:NAMED])} and {len(listed) - NAMED} more"


def arrows(directions: Collection[Direction]) -> str:
    """``host1 -> host2, host2 -> host3 and 5 more``."""
    return some_names([f"{a} -> {b}" for a, b in directions])
