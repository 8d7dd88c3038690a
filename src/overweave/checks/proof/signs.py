"""The signs that each directed pair shows, from which the rules of diagnosis are made. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.core.frozen import frozen
from overweave.core.model import VXLAN_PORT

from .matrix import OVERLAY_CHECKS, SLOW_LOSS, Matrix, PairResult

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
DUPLICATE = "duplicate"
"""Another container has the address of one of the two that were tested."""
UNDERLAY_DEAD = "underlay dead"
"""Nothing that was sent between the two hosts arrived."""
ROUTED = "routed"
"""The network is a routed one, so agents serve its names."""
LEARNING = "learning"
"""The network floods frames and learns its FDB entries, as a switch does. It has no neighbour entries, and a
missing FDB entry is the effect of lost packets, not their cause."""
IN_TUNNEL = "in tunnel"
"""The underlay is the tunnel, so the hosts' own interfaces see only its port."""


@frozen
class DiagnosisContext:
    """The observations, other than verdicts, that are used to diagnose why pairs of hosts fail the
    connectivity test.

    - ``vteps``: each host's underlay address.
    - ``fdb``: for each (source, target) pair, the VTEP to which the source sends packets for the target's
      container; empty if there is none, and missing if unknown.
    - ``unknown``: the pairs whose source had no neighbour entry for the target's container after the checks.
    - ``unseen``: by host, the hosts that its engine does not see in the gossip.
    - ``lost``: by host, why it took no part in the test.
    - ``down``: the hosts whose VXLAN device is down.
    - ``largest``: by pair, the size in bytes of the largest packet that passes the underlay, if that is not
      enough.
    - ``vxlan``: the UDP port of VXLAN.
    - ``foreign``: true if no deployment created the network, so that `network:` in the inventory is not about
      it.
    - ``tunnel``: the UDP port of the WireGuard tunnel that all pairs use; 0 without a tunnel.
    """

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
    duplicates: Mapping[str, str] = field(default_factory=dict)
    """By host, a sentence that says which containers share the address of its tested one."""


def collect_pair_signs(pair: PairResult, matrix: Matrix, context: DiagnosisContext) -> frozenset[str]:
    """Return the symptoms (signs) seen from one host to another, as strings that diagnosis rules match.

    - ``+CHECK``, ``-CHECK``: the check passed or failed on the overlay.
    - ``+u:CHECK``, ``-u:CHECK``: the check passed or failed on the hosts' own network.
    - ``-back CHECK``, ``-back u:CHECK``: the check failed in the opposite direction.
    - This module's constants, such as `LOSSY`: all other symptoms.

    The ``udp`` check shows whether packets arrive at all. If it was not selected, its result is inferred
    from the checks that were.
    """
    source, target = pair.source, pair.target
    signs = _collect_check_signs(pair)
    if {source, target} & context.lost.keys() or pair.is_unmeasured:
        signs.add(SILENT)
    icmp = pair.checks.get("icmp")
    if icmp is not None and icmp.ok and (icmp.loss or 0) >= SLOW_LOSS:
        signs.add(LOSSY)
    if target in context.unseen.get(source, ()) or source in context.unseen.get(target, ()):
        signs.add(UNSEEN)
    if (source, target) in context.fdb:
        signs.add(_classify_fdb_entry((source, target), context))
    if (source, target) in context.unknown and LEARNING not in context.shared_signs:
        signs.add(NO_NEIGHBOUR)
    if {source, target} & context.down:
        signs.add(DEVICE_DOWN)
    if {source, target} & context.duplicates.keys():
        signs.add(DUPLICATE)
    signs |= context.shared_signs
    if context.tunnel:
        signs.add(IN_TUNNEL)
    for check, verdict in pair.underlay.items():
        signs.add(f"+u:{check}" if verdict.ok else f"-u:{check}")
    if pair.underlay and not any(verdict.ok for verdict in pair.underlay.values()):
        signs.add(UNDERLAY_DEAD)
    reverse = matrix.pair(target, source)
    if reverse is not None and reverse.failed:
        if (
            "vxlan" in reverse.failed
            and (target, source) in context.fdb
            and _classify_fdb_entry((target, source), context) == FDB_WRONG
        ):
            signs.add(BACK_FDB_WRONG)
        signs |= {f"-back u:{check}" for check in reverse.underlay_failed}
        signs |= {f"-back {sign[1:]}" for sign in _collect_check_signs(reverse) if sign[0] == "-"}
    return frozenset(signs)


def _classify_fdb_entry(pair: tuple[str, str], context: DiagnosisContext) -> str:
    """Say whether the source host's FDB entry for the target's container is missing, right or wrong."""
    entry = context.fdb[pair]
    if not entry:
        return FDB_RIGHT if LEARNING in context.shared_signs else FDB_MISSING
    return FDB_RIGHT if entry == context.vteps.get(pair[1]) else FDB_WRONG


def _collect_check_signs(pair: PairResult) -> set[str]:
    """Return a host pair's symptoms for diagnosis: ``+check`` for each passed overlay check, and ``-check``
    for each failed one. The UDP result is inferred if that check was not chosen."""
    signs = {f"-{c}" if c in pair.failed else f"+{c}" for c in OVERLAY_CHECKS if c in pair.wanted}
    if not signs & {"+udp", "-udp"}:
        if signs & {"+icmp", "+connect", "+tcp", "+mtu"}:
            signs.add("+udp")
        # If only a large packet or a stream fails, small packets may still arrive.
        elif signs & {"-icmp", "-connect"} or ("-vxlan" in signs and not signs & {"-tcp", "-mtu"}):
            signs.add("-udp")
    return signs
