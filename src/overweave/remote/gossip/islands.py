"""Finds out which engines see each other, and what to tell them so that all do. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from ipaddress import IPv4Address

from .messages import ALIVE, Member


@dataclass(frozen=True)
class View:
    """What one engine knows: its own gossip address, and the members that it lists."""

    address: IPv4Address
    members: tuple[Member, ...]

    def sees(self, address: IPv4Address) -> bool:
        return address in self._alive

    @cached_property
    def _alive(self) -> frozenset[IPv4Address]:
        return frozenset(member.address for member in self.members if member.alive)

    def of(self, address: IPv4Address) -> Member | None:
        return next((m for m in self.members if m.address == address), None)


def unseen(views: Mapping[str, View]) -> dict[str, tuple[str, ...]]:
    """For each host, the others that it does not see alive. Hosts that see all are left out, so the result is
    empty if the gossip is whole."""
    missing = {
        name: tuple(
            other
            for other, gossip_view in views.items()
            if other != name and not view.sees(gossip_view.address)
        )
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
            if a < b and view.sees(other.address) and other.sees(view.address) and group[a] is not group[b]:
                merged = group[a] | group[b]
                for name in merged:
                    group[name] = merged
    groups = {tuple(n for n in views if n in members) for members in group.values()}
    return sorted(groups, key=lambda names: (-len(names), names))


def remedies(views: Mapping[str, View]) -> dict[str, tuple[Member, ...]]:
    """For each host, the members that it misses and has to be told of, so that all see all.

    Each member is described as it describes itself. If the receiver believes that a member is dead, only a
    higher incarnation brings it back. The member hears of that, and answers with an even higher one
    (memberlist, aliveNode: "if we are the node, refute").
    """
    to_push = {}
    for name, others in unseen(views).items():
        push = []
        for other in others:
            address = views[other].address
            own = views[other].of(address)
            if own is None:
                continue
            buried = views[name].of(address)
            incarnation = max(own.incarnation, buried.incarnation + 1 if buried else 0)
            push.append(replace(own, state=ALIVE, incarnation=incarnation))
        if push:
            to_push[name] = tuple(push)
    return to_push
