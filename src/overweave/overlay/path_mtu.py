"""Measures the MTU for a new overlay. The interfaces of cloud hosts often have 9000 bytes, and the paths
between their subnets 1500."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.ip import is_ipv6
from overweave.overlay.preflight.path_quality import path_mtus
from overweave.remote.facts.between.path_mtu import Bottleneck, find_bottleneck
from overweave.remote.facts.between.paths import PairFacts
from overweave.remote.facts.fleet import FleetFacts

from .addresses import underlay_addresses
from .session import Session

LEAST, ETHERNET = 1280, 1500
"""A path that passes less than the first is broken, and preflight says so."""


def bottleneck(session: Session, facts: FleetFacts, pairs: PairFacts) -> Bottleneck | None:
    """The narrowest path, if it passes less than ``pairs`` were measured with."""
    found = [Bottleneck(mtu, *pair) for pair, mtu in path_mtus(pairs).items() if mtu < pairs.mtu]
    # VXLAN frames also arrive in fragments, so without echoes they show no limit.
    blind = {
        pair: f"{pairs.ends[pair[1]].address}:{pairs.vxlan}"
        for pair, path in pairs.paths.items()
        if path.vxlan and path.vxlan.arrived and not is_ipv6(pairs.ends[pair[1]].address)
        if not path.underlay or path.underlay.largest < LEAST
    }
    if blind and pairs.mtu > ETHERNET:
        clock, cancel = session.clock, session.cancel
        by_udp = find_bottleneck(
            session.hosts, blind, port=pairs.vxlan, size=pairs.mtu, clock=clock, cancel=cancel
        )
        found += [by_udp] if by_udp else []
    lost = [name for name, end in pairs.ends.items() if end.lost]
    narrowest = min(filter(None, (*found, assumed(facts, lost))), key=lambda one: one.mtu, default=None)
    return narrowest if narrowest and narrowest.mtu >= LEAST else None


def assumed(facts: FleetFacts, unmeasured: Collection[str]) -> Bottleneck | None:
    """Jumbo frames seldom pass a router. So a path through one that nobody could measure counts as 1500."""
    own = underlay_addresses(facts)[0] if unmeasured else {}
    if min((one.mtu for one in own.values()), default=0) <= ETHERNET:
        return None
    for a in unmeasured:
        for b in own:
            if not facts.hosts[a].interfaces.is_on_link(own[b].address):
                return Bottleneck(ETHERNET, a, b, measured=False)
    return None
