"""Finds out which engines see each other, and what to push to them so that all do. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from ipaddress import IPv4Address

from overweave.agent.gossip.memberlist import GossipMember
from overweave.core.frozen import frozen


@frozen
class GossipView:
    """What one engine knows: its own gossip address, and the members that it lists."""

    address: IPv4Address
    members: tuple[GossipMember, ...]

    def has_alive_member(self, address: IPv4Address) -> bool:
        """Return whether the engine lists the member at ``address`` as alive."""
        return int(address) in self._alive_addresses

    @cached_property
    def _alive_addresses(self) -> frozenset[int]:
        """The IPv4 addresses, as integers, of the members that the engine lists as alive."""
        return frozenset(int(m.address) for m in self.members if m.alive)

    def find_member(self, address: IPv4Address) -> GossipMember | None:
        """Return the engine's entry for the member at ``address``, or None."""
        return next((m for m in self.members if m.address == address), None)


def find_unseen_peers(views: Mapping[str, GossipView]) -> dict[str, tuple[str, ...]]:
    """Return, by host, the peers that its Docker engine does not list as alive in the gossip. Hosts that
    miss no peer are left out."""
    missing = {
        name: tuple(peer for peer in views if peer != name and not view.has_alive_member(views[peer].address))
        for name, view in views.items()
    }
    return {name: others for name, others in missing.items() if others}


def find_gossip_partitions(views: Mapping[str, GossipView]) -> list[tuple[str, ...]]:
    """Group the hosts into partitions, the largest first. The hosts of a partition are linked by pairs that
    see each other.

    Even in a single partition, some hosts may not see each other: see `find_unseen_peers`.
    """
    group = {name: {name} for name in views}
    for a, view in views.items():
        for b, other in views.items():
            if (
                a < b
                and group[a] is not group[b]
                and view.has_alive_member(other.address)
                and other.has_alive_member(view.address)
            ):
                merged = group[a] | group[b]
                for name in merged:
                    group[name] = merged
    groups = {tuple(n for n in views if n in members) for members in group.values()}
    return sorted(groups, key=lambda names: (-len(names), names))


def plan_member_pushes(views: Mapping[str, GossipView]) -> dict[str, tuple[GossipMember, ...]]:
    """Return, by host, the gossip member entries to send it so that it learns of the peers that it does not
    see alive. Each entry is taken from that peer's own view."""
    to_push = {}
    for name, others in find_unseen_peers(views).items():
        self_entries = (views[other].find_member(views[other].address) for other in others)
        if push := tuple(
            member.build_alive_record(views[name].find_member(member.address))
            for member in self_entries
            if member
        ):
            to_push[name] = push
    return to_push
