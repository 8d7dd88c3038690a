"""Finds out which engines see each other, and what to push to them so that all do. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from ipaddress import IPv4Address

from overweave.agent.memberlist import Member
from overweave.core.frozen import frozen


@frozen
class View:
    """What one engine knows: its own gossip address, and the members that it lists."""

    address: IPv4Address
    members: tuple[Member, ...]

    def sees(self, address: IPv4Address) -> bool:
        return int(address) in self._alive

    @cached_property
    def _alive(self) -> frozenset[int]:
        return frozenset(int(m.address) for m in self.members if m.alive)

    def of(self, address: IPv4Address) -> Member | None:
        return next((m for m in self.members if m.address == address), None)


def unseen(views: Mapping[str, View]) -> dict[str, tuple[str, ...]]:
    """For each host, the others that it does not see alive. Hosts that see all are left out, so the result is
    empty if the gossip is whole."""
    missing = {
        name: tuple(peer for peer in views if peer != name and not view.sees(views[peer].address))
        for name, view in views.items()
    }
    return {name: others for name, others in missing.items() if others}


def islands(views: Mapping[str, View]) -> list[tuple[str, ...]]:
    """The hosts in groups, the largest first. The hosts of a group are linked by pairs that see each other.

    Even a single group need not be whole: see `unseen`.
    """
    group = {name: {name} for name in views}
    for a, view in views.items():
        for b, other in views.items():
            if a < b and group[a] is not group[b] and view.sees(other.address) and other.sees(view.address):
                merged = group[a] | group[b]
                for name in merged:
                    group[name] = merged
    groups = {tuple(n for n in views if n in members) for members in group.values()}
    return sorted(groups, key=lambda names: (-len(names), names))


def remedies(views: Mapping[str, View]) -> dict[str, tuple[Member, ...]]:
    """For each host, the members that it misses, as they describe themselves."""
    to_push = {}
    for name, others in unseen(views).items():
        selves = (views[other].of(views[other].address) for other in others)
        if push := tuple(own.revived(views[name].of(own.address)) for own in selves if own):
            to_push[name] = push
    return to_push
