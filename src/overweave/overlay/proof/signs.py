"""The signs that each directed pair shows, from which the rules of diagnosis are made. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.model import VXLAN_PORT

from .matrix import CHECKS, SLOW_LOSS, Matrix, Pair

SILENT = "silent"
"""Nothing was measured in either direction: one of the two hosts took no part."""
LOSSY = "lossy"
UNSEEN = "unseen"
"""In the gossip, one of the two engines does not see the other alive."""
FDB_MISSING, FDB_WRONG, FDB_RIGHT = "fdb missing", "fdb wrong", "fdb right"
NO_NEIGHBOUR = "no neighbour"
"""There is no neighbour entry even after packets were sent: the engine asked its peers, and none knew one."""
BACK_FDB_WRONG = "back fdb wrong"
"""The kernel drops packets of a container if they come from another host than its own permanent entry for
that container says (vxlan_snoop in drivers/net/vxlan: static entries don't migrate). So a wrong entry breaks
both directions."""
DEVICE_DOWN = "device down"
"""The vxlan device of one of the two hosts is down, and its neighbour entries are gone."""
UNDERLAY_DEAD = "underlay dead"
"""Nothing that was sent between the two hosts arrived."""
ROUTED = "routed"
"""The network is a routed one, so agents serve its names."""
IN_TUNNEL = "in tunnel"
"""The underlay is the tunnel, so the hosts' own interfaces see only its port."""


@frozen
class Context:
    """What is known besides the verdicts.

    ``vteps``: the hosts' underlay addresses. ``fdb``: the VTEP to which a host sends packets for another
    one's container, "" for none, missing if unknown. ``unknown``: pairs whose source had no neighbour entry
    for the target's container after the checks. ``unseen``: the hosts that a host's engine does not see
    in the gossip. ``lost``: why a host took no part. ``down``: hosts whose vxlan device is down. ``largest``:
    bytes of the largest packet that passes the underlay, if that is not enough. ``vxlan``: the UDP port of
    VXLAN. ``foreign``: no deployment has made the network, so `network:` in the inventory is not about it.
    ``tunnel``: the UDP port of the tunnel that all pairs use, 0 for none."""

    vteps: Mapping[str, str]
    fdb: Mapping[tuple[str, str], str] = field(default_factory=dict)
    unknown: frozenset[tuple[str, str]] = frozenset()
    unseen: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    lost: Mapping[str, str] = field(default_factory=dict)
    down: frozenset[str] = frozenset()
    largest: Mapping[tuple[str, str], int] = field(default_factory=dict)
    vxlan: int = VXLAN_PORT
    foreign: bool = False
    tunnel: int = 0
    shared_signs: frozenset[str] = frozenset()
    """The signs that the data path gives to every pair."""


def of_pair(pair: Pair, matrix: Matrix, context: Context) -> frozenset[str]:
    """``+check`` and ``-check`` are of the overlay, ``+u:check`` and ``-u:check`` of the underlay. ``-back
    check`` and ``-back u:check`` failed in the other direction. The constants above are the other signs.

    ``udp`` says whether packets arrive. Where that check was not chosen, it follows from the others."""
    a, b = pair.source, pair.target
    signs = _signs_of_checks(pair)
    if {a, b} & context.lost.keys() or pair.silent:
        signs.add(SILENT)
    icmp = pair.checks.get("icmp")
    if icmp is not None and icmp.ok and (icmp.loss or 0) >= SLOW_LOSS:
        signs.add(LOSSY)
    if b in context.unseen.get(a, ()) or a in context.unseen.get(b, ()):
        signs.add(UNSEEN)
    if (a, b) in context.fdb:
        signs.add(_sign_of_fdb((a, b), context))
    if (a, b) in context.unknown:
        signs.add(NO_NEIGHBOUR)
    if {a, b} & context.down:
        signs.add(DEVICE_DOWN)
    signs |= context.shared_signs
    if context.tunnel:
        signs.add(IN_TUNNEL)
    for check, verdict in pair.underlay.items():
        signs.add(f"+u:{check}" if verdict.ok else f"-u:{check}")
    if pair.underlay and not any(verdict.ok for verdict in pair.underlay.values()):
        signs.add(UNDERLAY_DEAD)
    back = matrix.pair(b, a)
    if back is not None and back.failed:
        if "vxlan" in back.failed and (b, a) in context.fdb and _sign_of_fdb((b, a), context) == FDB_WRONG:
            signs.add(BACK_FDB_WRONG)
        signs |= {f"-back u:{check}" for check in back.underlay_failed}
        signs |= {f"-back {sign[1:]}" for sign in _signs_of_checks(back) if sign[0] == "-"}
    return frozenset(signs)


def _sign_of_fdb(pair: tuple[str, str], context: Context) -> str:
    entry = context.fdb[pair]
    return FDB_MISSING if not entry else FDB_RIGHT if entry == context.vteps.get(pair[1]) else FDB_WRONG


def _signs_of_checks(pair: Pair) -> set[str]:
    signs = {f"-{c}" if c in pair.failed else f"+{c}" for c in CHECKS if c in pair.wanted}
    if not signs & {"+udp", "-udp"}:
        if signs & {"+icmp", "+connect", "+tcp", "+mtu"}:
            signs.add("+udp")
        # If only a large packet or a stream fails, small packets may still arrive.
        elif signs & {"-icmp", "-connect"} or ("-vxlan" in signs and not signs & {"-tcp", "-mtu"}):
            signs.add("-udp")
    return signs
