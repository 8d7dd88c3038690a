"""Measures the MTU for a new overlay. The interfaces of cloud hosts often have 9000 bytes, and the paths
between their subnets 1500."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.ip import is_ipv6
from overweave.overlay.preflight.path_quality import compute_path_mtus
from overweave.overlay.session import Session
from overweave.remote.facts.between.path_mtu import Bottleneck, find_bottleneck
from overweave.remote.facts.between.paths import PairFacts
from overweave.remote.facts.fleet import FleetFacts

from .addresses import choose_underlay_addresses

MIN_PATH_MTU, ETHERNET_MTU = 1280, 1500
"""A path that passes less than the first is broken, and preflight says so."""


def measure_bottleneck(session: Session, facts: FleetFacts, pairs: PairFacts) -> Bottleneck | None:
    """Return the path between hosts with the smallest MTU, based on the measurements in ``pairs``.

    With jumbo frames, paths that drop pings are probed again by UDP. Return None if all paths pass
    ``pairs.mtu`` bytes, or if the smallest MTU is below `MIN_PATH_MTU`.
    """
    candidates = [Bottleneck(mtu, *pair) for pair, mtu in compute_path_mtus(pairs).items() if mtu < pairs.mtu]
    # VXLAN frames also arrive in fragments, so without echoes they show no limit.
    pairs_without_echo = {
        pair: f"{pairs.ends[pair[1]].address}:{pairs.vxlan}"
        for pair, path in pairs.paths.items()
        if path.vxlan and path.vxlan.arrived and not is_ipv6(pairs.ends[pair[1]].address)
        if not path.underlay or path.underlay.largest < MIN_PATH_MTU
    }
    if pairs_without_echo and pairs.mtu > ETHERNET_MTU:
        clock, cancel = session.clock, session.cancel
        by_udp = find_bottleneck(
            session.hosts, pairs_without_echo, port=pairs.vxlan, size=pairs.mtu, clock=clock, cancel=cancel
        )
        candidates += [by_udp] if by_udp else []
    unmeasured_hosts = [name for name, end in pairs.ends.items() if end.lost]
    narrowest = min(
        filter(None, (*candidates, assume_router_bottleneck(facts, unmeasured_hosts))),
        key=lambda candidate: candidate.mtu,
        default=None,
    )
    return narrowest if narrowest and narrowest.mtu >= MIN_PATH_MTU else None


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
