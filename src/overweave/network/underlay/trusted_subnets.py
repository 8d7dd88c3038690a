"""Keeps a new network within the ranges of addresses that its services trust. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from ipaddress import IPv4Network

from overweave.core.declared_networks import TrustedRanges, WantedNetwork
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.needed_subnets import PRIVATE_BLOCKS

from .free_subnets import find_free_overlay_subnet, find_free_subnet_within

FIRST_BRIDGES = IPv4Network("172.16.0.0/14")
"""On one host, Docker would give a project's network a subnet in here. Any host that joins may have one."""
AVOIDED = (FIRST_BRIDGES, IPv4Network("172.31.0.0/16"))
"""The second is each default VPC of AWS, which hosts may reach without a route of their own."""


def select_trusting(
    settings: Iterable[TrustedRanges], former: Sequence[IPv4Network]
) -> tuple[TrustedRanges, ...]:
    """Return the settings with a range that holds a network's ``former`` subnets, as far as containers
    usually get addresses there. That range comes first in each. Without any, Docker's usual ones count."""
    used = [next(subnet.subnets(new_prefix=max(subnet.prefixlen, 24))) for subnet in former] or [
        FIRST_BRIDGES
    ]
    trusting = []
    for setting in settings:
        holding = [r for r in setting.ranges if r.prefixlen >= 8 and any(own.subnet_of(r) for own in used)]
        if holding:
            narrowest = max(holding, key=lambda found: found.prefixlen)
            trusting.append(setting._replace(ranges=tuple(dict.fromkeys((narrowest, *setting.ranges)))))
    return tuple(sorted(trusting, key=lambda setting: -setting.ranges[0].prefixlen))


def choose_trusted_subnet(
    facts: FleetFacts, network: WantedNetwork, length: int, avoid: Sequence[IPv4Network]
) -> IPv4Network | None:
    """Return a free subnet that all settings which trust a network hold; None if there are no such settings.
    Raises `Refused`, which shows no value of a setting."""
    if not (settings := network.trusted):
        return None
    ranges = dict.fromkeys((*(s.ranges[0] for s in settings), *(r for s in settings for r in s.ranges)))
    blocks = (
        max(own, private, key=lambda block: block.prefixlen)
        for own in ranges
        for private in PRIVATE_BLOCKS
        if own.overlaps(private)
    )
    free = [*filter(None, (find_free_subnet_within(facts, b, length, [*avoid, *AVOIDED]) for b in blocks))]
    if fitting := [subnet for subnet in free if not _list_distrusting(settings, subnet)]:
        return fitting[0]
    if not (other := next(iter(free), None) or find_free_overlay_subnet(facts, length, avoid)):
        return None
    names = join_first_items([setting.name for setting in _list_distrusting(settings, other)], 5)
    raise Refused(
        to_safe_line(
            f"network {network.name} gets other addresses across the hosts, and the range for the present "
            f"ones has no room for them in {names}",
            1000,
        ),
        hint=f"add {other.supernet(new_prefix=min(length, 16))} there, to hold the new subnet\n"
        "  -> or give the network a subnet under `ipam:` in the Compose file",
    )


def _list_distrusting(settings: Sequence[TrustedRanges], subnet: IPv4Network) -> list[TrustedRanges]:
    return [setting for setting in settings if not any(map(subnet.subnet_of, setting.ranges))]
