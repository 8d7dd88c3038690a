"""Turns measurements between hosts into verdicts of the underlay. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.checks.probing.verdict import Verdict
from overweave.core.model import VXLAN_PORT
from overweave.remote.facts.between.paths import MeasuredPath, PairFacts, Pings
from overweave.remote.facts.between.report import Port

PORT_BY_CHECK = {"tcp-7946": Port("tcp", GOSSIP_PORT), "udp-7946": Port("udp", GOSSIP_PORT)}
RESULT_TEXTS = {"ok": "answered", "silent": "no answer", "mute": "connected, and nothing came back"}


def judge_underlay(measured: PairFacts, wanted: tuple[str, ...]) -> dict[tuple[str, str], dict[str, Verdict]]:
    """Turn measurements of the hosts' own network into verdicts, by (source, target) and then by check.

    Only checks that are named in ``wanted`` and were measured get a verdict. Many networks drop pings, so
    a path that passes VXLAN but no pings gets no ``icmp`` verdict, and its ``mtu`` verdict is based on
    VXLAN frames.
    """
    by_pair = {}
    for pair, path in measured.paths.items():
        pair_verdicts: dict[str, Verdict] = {}
        vxlan_verdict = _judge_vxlan_frames(path, measured)
        if path.underlay is not None and not _is_icmp_filtered(path):
            pair_verdicts["icmp"] = _judge_icmp(path.underlay)
        if (largest_size := _get_largest_arrived_size(path)) is not None:
            pair_verdicts["mtu"] = _judge_mtu(largest_size, measured.mtu)
        if vxlan_verdict is not None:
            pair_verdicts["udp-4789"] = vxlan_verdict
        for check, port in PORT_BY_CHECK.items():
            if (result := path.ports.get(port)) is not None:
                pair_verdicts[check] = Verdict(result == "ok", RESULT_TEXTS.get(result, result))
        by_pair[pair] = {check: pair_verdicts[check] for check in wanted if check in pair_verdicts}
    return by_pair


def find_narrow_path_mtus(measured: PairFacts) -> Mapping[tuple[str, str], int]:
    """Return the path MTU of each (source, target) pair that passes packets, but only ones smaller than
    the required ``measured.mtu``."""
    return {
        pair: size
        for pair, path in measured.paths.items()
        if (size := _get_largest_arrived_size(path)) is not None and 0 < size < measured.mtu
    }


def _is_icmp_filtered(path: MeasuredPath) -> bool:
    """Whether VXLAN passes and echo requests don't."""
    return bool(path.vxlan and path.vxlan.arrived and path.underlay is not None and not path.underlay.arrived)


def _get_largest_arrived_size(path: MeasuredPath) -> int | None:
    """Return the bytes of the largest packet that arrived: an echo request, or a VXLAN frame where echoes are
    dropped."""
    if _is_icmp_filtered(path) and path.vxlan is not None:
        return path.vxlan.largest + path.overhead if path.vxlan.largest else 0
    return path.underlay.largest if path.underlay is not None else None


def _judge_icmp(pings: Pings) -> Verdict:
    """Return a verdict that passes if any ping arrived, with the round-trip time and the loss."""
    # Sender and receiver count for themselves, so more may have arrived than were sent.
    lost = max(0.0, 1 - pings.arrived / pings.sent) if pings.sent else 1.0
    if not pings.arrived:
        return Verdict(False, pings.error or f"none of {pings.sent} pings arrived", None, 1.0)
    trip = f"{pings.milliseconds:.3g} ms" if pings.milliseconds is not None else "no reply"
    return Verdict(True, trip + (f", {lost:.0%} lost" if lost else ""), pings.milliseconds, lost)


def _judge_mtu(largest_size: int, mtu: int) -> Verdict:
    """Return a verdict that passes if the largest packet that arrived had at least ``mtu`` bytes."""
    if largest_size >= mtu:
        return Verdict(True, str(mtu))
    return Verdict(False, f"{largest_size or 'no'} bytes pass, {mtu} don't")


def _judge_vxlan_frames(path: MeasuredPath, measured: PairFacts) -> Verdict | None:
    """Judge whether VXLAN test frames arrived on a path between two hosts. Return None if none were sent."""
    pings = path.vxlan
    if pings is None or not pings.sent:
        return None
    # The name of the check has the usual port.
    port_text = f" at UDP {measured.vxlan}" if measured.vxlan != VXLAN_PORT else ""
    inner_size = measured.mtu - path.overhead
    if not pings.arrived:
        return Verdict(False, f"no VXLAN frame arrived{port_text}")
    return Verdict(
        True, f"{pings.arrived} of {pings.sent} frames{port_text}, {pings.largest} of {inner_size} bytes"
    )
