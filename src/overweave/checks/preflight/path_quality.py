"""How good the paths between hosts are: loss, round trips, and the largest packet that passes whole. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping

from overweave.core.findings import Finding, Severity, note, warning
from overweave.core.ip import IPV6_HEADER_EXTRA, is_ipv6
from overweave.core.model import MTU_OPTION
from overweave.network.driver.overhead import FIRST_WITH_ROOM_FOR_IPV6
from overweave.network.planning.network import (
    compute_container_mtu,
    compute_mtu_option,
    compute_needed_underlay_mtu,
    compute_payload_mtu,
    find_existing_overlay,
    find_ipv6_allowances,
    list_hosts_with_larger_mtu,
)
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.base.parsing import parse_uint
from overweave.remote.facts.between.paths import MeasuredPath, PairFacts, Pings
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

from .directions import Direction, DirectionGroup, format_directions, group_failing_directions
from .paths import is_path_dead

MIN_LOST_PACKETS, MIN_LOSS_RATIO = 2, 0.03
SLOW_MILLISECONDS = 100.0
"""Gossip is made for local networks: it thinks that a host is dead if it does not answer within 500 ms."""
RATE_LIMIT_LOSS_GAP = 0.5
"""If the underlay loses this share of echoes more than VXLAN does, a firewall limits their rate."""
MAX_LOSS_FOR_MTU = 0.1
"""On a path that loses this share of packets, one lost full-size packet says nothing about sizes."""


def compute_required_path_mtu(facts: FleetFacts) -> int:
    """Return the packet size in bytes that has to pass the underlay.

    It is the size that the fleet asks for, else the one that the existing network was created with, else the
    one that the hosts' interfaces allow.
    """
    fleet, advertise = facts.fleet, choose_advertise_addresses(facts)[0].values()
    if fleet.network.mtu:
        return compute_payload_mtu(fleet, fleet.network.mtu)
    if network := find_existing_overlay(facts):
        # One that left no room for IPv6 has to be replaced, and the measurement must not prevent that.
        fitting = min([compute_needed_underlay_mtu(network, facts), *(a.mtu for a in advertise)])
        return max(compute_needed_underlay_mtu(network), fitting)
    return min(a.mtu for a in advertise)


def check_mtu_fits_ipv6(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of overlays whose full packets don't fit an IPv6 underlay, such as those created without an MTU
    option, and of engines that give their containers different MTUs there."""
    vteps = [a.address for a in choose_advertise_addresses(facts)[0].values()]
    if len(vteps) < 2 or not all(map(is_ipv6, vteps)):
        return
    if older := list_hosts_with_larger_mtu(facts):
        yield warning(
            "engine.mtu",
            f"over IPv6, containers on {abbreviate_names(older)} get an MTU that is {IPV6_HEADER_EXTRA} "
            f"bytes larger than on the hosts with Docker {FIRST_WITH_ROOM_FOR_IPV6} or later",
            matters="the newer hosts drop their full packets; TCP adapts, but UDP does not",
            fix=f"upgrade Docker there to {FIRST_WITH_ROOM_FOR_IPV6} or later",
        )
    max_mtu_option = compute_mtu_option(facts, None)
    allowance = min(find_ipv6_allowances(facts).values(), default=0)
    overlays = {n.name: n for host in facts.hosts.values() for n in host.networks if n.driver == "overlay"}
    for name, network in sorted(overlays.items()):
        # Users' options are any text.
        if (excess := (parse_uint(network.options.get(MTU_OPTION, "1500")) or 0) - max_mtu_option) <= 0:
            continue
        option = f"-o {MTU_OPTION}={max_mtu_option}"
        fix = f"when no container is on it, remove it and create it again with `{option}`"
        if network.is_ingress:
            fix = (
                f"when no service publishes a port, on a manager: `docker network rm {shlex.quote(name)}`, "
                f"and once it is gone `docker network create -d overlay --ingress {option} ingress`"
            )
        elif name == facts.fleet.network.name:
            fix = "when no container is on it: `overweave deploy-overlay --replace-network`"
        yield warning(
            "network.mtu",
            f"containers on {name} have the MTU {compute_container_mtu(network) - allowance}, "
            f"which is {excess} bytes too much: VXLAN takes 70 bytes over IPv6"
            + ("" if allowance else f", and Docker before {FIRST_WITH_ROOM_FOR_IPV6} leaves 50"),
            matters="full packets are dropped; TCP recovers only if an ICMP error reports that",
            fix=fix,
        )


def check_icmp_echo(facts: FleetFacts) -> Iterator[Finding]:
    """Note the paths on which ICMP echoes are blocked although other packets pass."""
    paths = facts.pairs.paths if facts.pairs else {}
    pings_by_direction = {direction: path.underlay for direction, path in paths.items() if path.underlay}
    silent = [
        direction
        for direction, pings in pings_by_direction.items()
        if not pings.arrived and not is_path_dead(paths[direction])
    ]
    if not silent:
        return
    where = (
        "between any hosts"
        if len(silent) == len(pings_by_direction)
        else f"everywhere: {format_directions(silent)}"
    )
    yield note(
        "pairs.icmp",
        f"echo requests (ICMP) do not pass {where}",
        matters="an overlay works without them, but round trips and packet sizes can't be measured there",
    )


def check_packet_loss(facts: FleetFacts) -> Iterator[Finding]:
    usable = _select_reliable_pings(facts.pairs)
    lossy = [
        direction
        for direction, pings in usable.items()
        if pings.lost >= MIN_LOST_PACKETS and pings.loss >= MIN_LOSS_RATIO
    ]
    for group in group_failing_directions(lossy, usable):
        worst = max((usable[direction] for direction in group.directions), key=lambda result: result.loss)
        where = (
            ""
            if group.peer
            else f", in {len(group.directions)} directions: {format_directions(group.directions)}"
        )
        yield warning(
            "pairs.loss",
            f"packets get lost, up to {worst.lost} of {worst.sent}{where}",
            matters="the gossip thinks that hosts which lose packets are dead: their containers vanish "
            "(moby#35807)",
            fix="see `ip -s link` and `ethtool -S` on both hosts for errors and drops",
            host=group.host,
            peer=group.peer,
        )


def check_round_trip_times(facts: FleetFacts) -> Iterator[Finding]:
    trips = {
        direction: pings.milliseconds or 0 for direction, pings in _select_reliable_pings(facts.pairs).items()
    }
    slow = sorted(
        (direction for direction in trips if trips[direction] > SLOW_MILLISECONDS),
        key=lambda direction: -trips[direction],
    )
    if not slow:
        return
    others = f", and more than {SLOW_MILLISECONDS:g} ms in {len(slow) - 1} more"
    yield note(
        "pairs.round-trip",
        f"a round trip takes {trips[slow[0]]:.0f} ms{others if len(slow) > 1 else ''}",
        matters="the gossip is made for local networks: it suspects hosts that don't answer within 500 ms",
        host=slow[0][0],
        peer=slow[0][1],
    )


def _select_reliable_pings(pairs: PairFacts | None) -> dict[Direction, Pings]:
    """Return, for each direction, the pings that measure the network and not a firewall that limits their
    rate."""
    usable = {}
    for direction, path in pairs.paths.items() if pairs else ():
        if arrived := _list_arrived_pings(path):
            usable[direction] = arrived[-1 if _is_rate_limited(path) else 0]
    return usable


def _list_arrived_pings(path: MeasuredPath) -> list[Pings]:
    """Return a path's ping results, plain first and then inside VXLAN, leaving out a series in which nothing
    arrived."""
    return [pings for pings in (path.underlay, path.vxlan) if pings and pings.arrived and pings.sent]


def _is_rate_limited(path: MeasuredPath) -> bool:
    """Return whether a firewall seems to rate-limit ICMP on a path: plain pings are lost far more often than
    pings inside VXLAN."""
    arrived = _list_arrived_pings(path)
    return len(arrived) == 2 and arrived[0].loss - arrived[1].loss > RATE_LIMIT_LOSS_GAP


def compute_path_mtus(pairs: PairFacts) -> dict[Direction, int]:
    """Return the bytes of the largest packet that arrived unfragmented, for each direction that was measured
    reliably."""
    mtus = {}
    for direction, pings in _select_reliable_pings(pairs).items():
        path = pairs.paths[direction]
        # A firewall that limits echoes may let no large one pass.
        underlay_pings = path.underlay if path.underlay is pings or not _is_rate_limited(path) else None
        underlay_size = underlay_pings.largest if underlay_pings and underlay_pings.arrived else None
        if pings.loss < MAX_LOSS_FOR_MTU:
            mtus[direction] = min(
                size for size in (_get_largest_vxlan_size(path), underlay_size) if size is not None
            )
    return mtus


def _get_largest_vxlan_size(path: MeasuredPath) -> int | None:
    """Return the outer size of the largest VXLAN packet that arrived, or None if none did."""
    return path.vxlan.largest + path.overhead if path.vxlan and path.vxlan.arrived else None


def check_path_mtus(facts: FleetFacts) -> Iterator[Finding]:
    """Report paths on which packets of the network's size don't arrive unfragmented."""
    pairs = facts.pairs
    if pairs and (narrow := {d: mtu for d, mtu in compute_path_mtus(pairs).items() if mtu < pairs.mtu}):
        # The engine's frames may be fragmented on the path, and so may those of this measurement.
        yield _make_mtu_finding(
            pairs, narrow, any((_get_largest_vxlan_size(pairs.paths[d]) or 0) < pairs.mtu for d in narrow)
        )


def _make_mtu_finding(pairs: PairFacts, narrow_paths: Mapping[Direction, int], are_lost: bool) -> Finding:
    """Build one finding for all paths whose MTU is too small, since the network has a single MTU.

    It is an error if some full packets are lost, and not just fragmented.
    """
    smallest = min(narrow_paths.values())
    direction_groups = list(group_failing_directions(narrow_paths, pairs.paths))
    group = direction_groups[0] if len(direction_groups) == 1 else DirectionGroup(tuple(narrow_paths))
    fate = "do not arrive, or only in fragments" if are_lost else "arrive only in fragments"
    return Finding(
        "pairs.mtu",
        Severity.ERROR if are_lost else Severity.WARNING,
        f"packets of {pairs.mtu} bytes {fate}, those up to {smallest} pass whole"
        + ("" if group.peer else f": {format_directions(group.directions)}"),
        "small packets pass and large ones hang (moby#24906)"
        if are_lost
        else "every full packet of the overlay travels as two (moby#24906)",
        f"set `network: mtu: {smallest}` in the inventory or --mtu {smallest}, with --replace-network if the "
        "network exists already; or fix the path",
        group.host,
        group.peer,
    )
