"""Groups directions between hosts by what they have in common, so that one cause is reported once. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key

Direction = tuple[str, str]
MAX_SEPARATE_DIRECTIONS = 12
"""Up to this many directions without a common host get a finding each. More than that share one."""
MAX_NAMED_HOSTS = 5
"""The most hosts that one sentence names."""


@frozen
class DirectionGroup:
    """A set of failing (source, target) directions between hosts that share one cause.

    - ``host``: the host that the directions have in common.
    - ``peer``: the other host if the group is a single direction; otherwise empty.
    - ``one_way``: whether the group is a single direction whose reverse works.
    """

    directions: tuple[Direction, ...]
    host: str = ""
    peer: str = ""
    one_way: bool = False

    @property
    def has_inbound(self) -> bool:
        """Whether any direction ends at ``host``."""
        return any(to == self.host for _, to in self.directions)

    @property
    def has_outbound(self) -> bool:
        """Whether any direction starts at ``host``."""
        return any(from_ == self.host for from_, _ in self.directions)

    @property
    def peers(self) -> tuple[str, ...]:
        """The hosts at either end of the failing directions, except the common ``host``, in order of
        appearance."""
        return tuple(dict.fromkeys(n for d in self.directions for n in d if n != self.host))


def group_failing_directions(
    failing: Collection[Direction], measured: Collection[Direction]
) -> Iterator[DirectionGroup]:
    """Group the ``failing`` (source, target) host pairs by a common host, so that one cause is reported once.
    ``measured`` are all tested pairs.

    One group of all directions is tried first; then hosts whose directions all fail, both ways, inwards or
    outwards; then single directions.
    """
    if not failing:
        return
    ordered = dict.fromkeys(measured)
    all_failing = ordered.keys() & failing
    ungrouped = {direction: None for direction in ordered if direction in all_failing}
    directions_by_host = group_by_key((name, direction) for direction in ordered for name in direction)
    targets = {to for _, to in ordered}
    if len(ungrouped) == len(ordered) and len(directions_by_host) > 2 and len(targets) > 1:
        yield DirectionGroup(tuple(ungrouped))
        return
    for inwards, outwards in ((True, True), (True, False), (False, True)):
        for host, host_directions in directions_by_host.items():
            on_host = [
                d for d in host_directions if (inwards and d[1] == host) or (outwards and d[0] == host)
            ]
            if not all_failing.issuperset(on_host) or ungrouped.keys().isdisjoint(on_host):
                continue
            peers = {name for direction in on_host for name in direction} - {host}
            if len(peers) < 2 or (inwards and outwards and len(on_host) < 2 * len(peers)):
                continue
            yield DirectionGroup(tuple(on_host), host)
            for direction in on_host:
                ungrouped.pop(direction, None)
    if len(ungrouped) > MAX_SEPARATE_DIRECTIONS:
        yield DirectionGroup(tuple(ungrouped))
        return
    for a, b in ungrouped:
        yield DirectionGroup(((a, b),), a, b, one_way=(b, a) in ordered and (b, a) not in all_failing)


def format_name_list(hosts: Collection[str]) -> str:
    """Join names for a sentence, and shorten a long list: ``host1, host2 and 3 more``."""
    listed = list(hosts)
    if len(listed) <= MAX_NAMED_HOSTS:
        return " and ".join(filter(None, (", ".join(listed[:-1]), *listed[-1:])))
    return f"{', '.join(listed[:MAX_NAMED_HOSTS])} and {len(listed) - MAX_NAMED_HOSTS} more"


def format_directions(directions: Collection[Direction]) -> str:
    """Join directions for a sentence: ``host1 -> host2, host2 -> host3 and 5 more``."""
    return format_name_list([f"{a} -> {b}" for a, b in directions])
