"""How good the paths between hosts are: loss, round trips, and the largest packet that passes whole. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping

from overweave.core.findings import Finding, Severity, note, warning
from overweave.core.ip import is_ipv6
from overweave.core.model import MTU_OPTION
from overweave.overlay.addresses import addresses
from overweave.overlay.network import container_mtu, existing_overlay, mtu_option, payload_mtu, underlay_mtu
from overweave.remote.facts.between.paths import PairFacts, Path, Pings
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.parsing import number

from .directions import Direction, Group, arrows, groups
from .paths import nothing_arrives

LOST_AT_LEAST, LOST_SHARE = 2, 0.03
SLOW_MILLISECONDS = 100.0
"""Gossip is made for local networks: it thinks that a host is dead if it does not answer within 500 ms."""
LIMITED = 0.5
"""If the underlay loses this share of echoes more than VXLAN does, a firewall limits their rate."""
TOO_LOSSY = 0.1
"""On a path that loses this share of packets, one lost full-size packet says nothing about sizes."""


def wanted_mtu(facts: FleetFacts) -> int:
    """How large packets have to pass the underlay, in bytes: as the fleet asks for, else as the existing
    network was created, else as the hosts' interfaces allow."""
    fleet, advertise = facts.fleet, addresses(facts)[0].values()
    if fleet.network.mtu:
        return payload_mtu(fleet, fleet.network.mtu)
    if network := existing_overlay(facts):
        # One that left no room for IPv6 has to be replaced, and the measurement must not prevent that.
        fitting = min([underlay_mtu(network, (a.address for a in advertise)), *(a.mtu for a in advertise)])
        return max(underlay_mtu(network), fitting)
    return min(a.mtu for a in advertise)


def room_for_ipv6(facts: FleetFacts) -> Iterator[Finding]:
    """Overlays whose full packets don't fit between IPv6 addresses, as those that were created without an
    MTU option."""
    vteps = [a.address for a in addresses(facts)[0].values()]
    if len(vteps) < 2 or not all(map(is_ipv6, vteps)):
        return
    fits = mtu_option(facts, None)
    overlays = {n.name: n for host in facts.hosts.values() for n in host.networks if n.driver == "overlay"}
    for name, network in sorted(overlays.items()):
        # Users' options are any text.
        if (excess := (number(network.options.get(MTU_OPTION, "1500")) or 0) - fits) <= 0:
            continue
        option = f"-o {MTU_OPTION}={fits}"
        fix = f"when no container is on it, remove it and create it again with `{option}`"
        if network.is_ingress:
            fix = (
                f"when no service publishes a port, on a manager: `docker network rm {shlex.quote(name)}`, "
                f"and once it is gone `docker network create -d overlay --ingress {option} ingress`"
            )
        elif name == facts.fleet.network.name:
            fix = "when no container is on it: `fab deploy-overlay --replace-network`"
        yield warning(
            "network.mtu",
            f"containers on {name} have the MTU {container_mtu(network)}, which is {excess} bytes too "
            "much: VXLAN takes 70 bytes over IPv6, and engines leave 50",
            matters="full packets are dropped; TCP recovers only if an ICMP error reports that",
            fix=fix,
        )


def echoes(facts: FleetFacts) -> Iterator[Finding]:
    paths = facts.pairs.paths if facts.pairs else {}
    travels = {d: path.underlay for d, path in paths.items() if path.underlay}
    silent = [d for d, t in travels.items() if not t.arrived and not nothing_arrives(paths[d])]
    if not silent:
        return
    where = "between any hosts" if len(silent) == len(travels) else f"everywhere: {arrows(silent)}"
    yield note(
        "pairs.icmp",
        f"echo requests (ICMP) do not pass {where}",
        matters="an overlay works without them, but round trips and packet sizes can't be measured there",
    )


def loss(facts: FleetFacts) -> Iterator[Finding]:
    usable = _usable(facts.pairs)
    lossy = [d for d, t in usable.items() if t.lost >= LOST_AT_LEAST and t.loss >= LOST_SHARE]
    for group in groups(lossy, usable):
        worst = max((usable[d] for d in group.directions), key=lambda travel: travel.loss)
        where = "" if group.peer else f", in {len(group.directions)} directions: {arrows(group.directions)}"
        yield warning(
            "pairs.loss",
            f"packets get lost, up to {worst.lost} of {worst.sent}{where}",
            matters="the gossip thinks that hosts which lose packets are dead: their containers vanish "
            "(moby#35807)",
            fix="see `ip -s link` and `ethtool -S` on both hosts for errors and drops",
            host=group.host,
            peer=group.peer,
        )


def round_trips(facts: FleetFacts) -> Iterator[Finding]:
    trips = {d: t.milliseconds or 0 for d, t in _usable(facts.pairs).items()}
    slow = sorted((d for d in trips if trips[d] > SLOW_MILLISECONDS), key=lambda d: -trips[d])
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


def _usable(pairs: PairFacts | None) -> dict[Direction, Pings]:
    """The echoes that measure the network and not a firewall, which may let only a few of them pass."""
    usable = {}
    for direction, path in pairs.paths.items() if pairs else ():
        if arrived := _arrived(path):
            usable[direction] = arrived[-1 if _is_rate_limited(path) else 0]
    return usable


def _arrived(path: Path) -> list[Pings]:
    return [travel for travel in (path.underlay, path.vxlan) if travel and travel.arrived and travel.sent]


def _is_rate_limited(path: Path) -> bool:
    arrived = _arrived(path)
    return len(arrived) == 2 and arrived[0].loss - arrived[1].loss > LIMITED


def path_mtus(pairs: PairFacts) -> dict[Direction, int]:
    """Bytes of the largest packet that arrived whole, for the directions in which that says something."""
    mtus = {}
    for direction, travel in _usable(pairs).items():
        path = pairs.paths[direction]
        # A firewall that limits echoes may let no large one pass.
        whole = path.underlay if path.underlay is travel or not _is_rate_limited(path) else None
        outside = whole.largest if whole and whole.arrived else None
        if travel.loss < TOO_LOSSY:
            mtus[direction] = min(size for size in (_in_vxlan(path), outside) if size is not None)
    return mtus


def _in_vxlan(path: Path) -> int | None:
    return path.vxlan.largest + path.overhead if path.vxlan and path.vxlan.arrived else None


def sizes(facts: FleetFacts) -> Iterator[Finding]:
    """Whether packets of the network's size arrive whole."""
    pairs = facts.pairs
    if pairs and (narrow := {d: mtu for d, mtu in path_mtus(pairs).items() if mtu < pairs.mtu}):
        # The engine's frames may be fragmented on the path, and so may those of this measurement.
        yield _too_big(pairs, narrow, any((_in_vxlan(pairs.paths[d]) or 0) < pairs.mtu for d in narrow))


def _too_big(pairs: PairFacts, narrow: Mapping[Direction, int], dead: bool) -> Finding:
    """A single finding, since there is a single MTU. It is an error if some full packets are lost for
    good."""
    smallest = min(narrow.values())
    together = list(groups(narrow, pairs.paths))
    group = together[0] if len(together) == 1 else Group(tuple(narrow))
    fate = "do not arrive, or only in fragments" if dead else "arrive only in fragments"
    return Finding(
        "pairs.mtu",
        Severity.ERROR if dead else Severity.WARNING,
        f"packets of {pairs.mtu} bytes {fate}, those up to {smallest} pass whole"
        + ("" if group.peer else f": {arrows(group.directions)}"),
        "small packets pass and large ones hang (moby#24906)"
        if dead
        else "every full packet of the overlay travels as two (moby#24906)",
        f"set `network: mtu: {smallest}` in the inventory or --mtu {smallest}, with --replace-network if the "
        "network exists already; or fix the path",
        group.host,
        group.peer,
    )
