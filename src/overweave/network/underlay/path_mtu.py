"""What to assume of an unmeasured path. The interfaces of cloud hosts often have 9000 bytes, and the paths
between their subnets 1500."""

from __future__ import annotations

from collections.abc import Collection

from overweave.remote.facts.between.path_mtu import Bottleneck
from overweave.remote.facts.fleet import FleetFacts

from .addresses import choose_underlay_addresses

MIN_PATH_MTU, ETHERNET_MTU = 1280, 1500
"""A path that passes less than the first is broken, and preflight says so."""


def assume_router_bottleneck(facts: FleetFacts, unmeasured: Collection[str]) -> Bottleneck | None:
    """Return a bottleneck of 1500 bytes if the hosts use jumbo frames and an unmeasured path crosses a
    router.

    Jumbo frames seldom pass a router.
    """
    underlay = choose_underlay_addresses(facts)[0] if unmeasured else {}
    if min((advertised.mtu for advertised in underlay.values()), default=0) <= ETHERNET_MTU:
        return None
    for source in unmeasured:
        for target in underlay:
            if not facts.hosts[source].interfaces.is_on_link(underlay[target].address):
                return Bottleneck(ETHERNET_MTU, source, target, measured=False)
    return None
