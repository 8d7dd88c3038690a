"""Turns measurements between hosts into verdicts of the underlay. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from overweave.core.model import VXLAN_PORT
from overweave.remote.facts.between.paths import PairFacts, Path, Pings
from overweave.remote.facts.between.report import Port

from .matrix import Verdict

PORTS = {"tcp-7946": Port("tcp", 7946), "udp-7946": Port("udp", 7946)}
RESULTS = {"ok": "answered", "silent": "no answer", "mute": "connected, and nothing came back"}


def verdicts(measured: PairFacts, wanted: tuple[str, ...]) -> dict[tuple[str, str], dict[str, Verdict]]:
    """By directed pair; what was not measured has no verdict. Many underlays drop pings: where only VXLAN
    passes, there is no ``icmp``, and ``mtu`` comes from VXLAN."""
    by_pair = {}
    for pair, path in measured.paths.items():
        of_pair: dict[str, Verdict] = {}
        frame = _frame(path, measured)
        if path.underlay is not None and not _filtered(path):
            of_pair["icmp"] = _icmp(path.underlay)
        if (bytes_ := _passes(path)) is not None:
            of_pair["mtu"] = _mtu(bytes_, measured.mtu)
        if frame is not None:
            of_pair["udp-4789"] = frame
        for check, port in PORTS.items():
            if (result := path.ports.get(port)) is not None:
                of_pair[check] = Verdict(result == "ok", RESULTS.get(result, result))
        by_pair[pair] = {check: of_pair[check] for check in wanted if check in of_pair}
    return by_pair


def largest(measured: PairFacts) -> Mapping[tuple[str, str], int]:
    """Bytes of the largest packet that passes, for the pairs where it is not enough."""
    return {
        pair: bytes_
        for pair, path in measured.paths.items()
        if (bytes_ := _passes(path)) is not None and 0 < bytes_ < measured.mtu
    }


def _filtered(path: Path) -> bool:
    """Whether VXLAN passes and echo requests don't."""
    return bool(path.vxlan and path.vxlan.arrived and path.underlay is not None and not path.underlay.arrived)


def _passes(path: Path) -> int | None:
    """Bytes of the largest packet that arrived: an echo request, or a VXLAN frame where those are dropped."""
    if _filtered(path) and path.vxlan is not None:
        return path.vxlan.largest + path.overhead if path.vxlan.largest else 0
    return path.underlay.largest if path.underlay is not None else None


def _icmp(travel: Pings) -> Verdict:
    # Sender and receiver count for themselves, so more may have arrived than were sent.
    lost = max(0.0, 1 - travel.arrived / travel.sent) if travel.sent else 1.0
    if not travel.arrived:
        return Verdict(False, travel.error or f"none of {travel.sent} pings arrived", None, 1.0)
    trip = f"{travel.milliseconds:.3g} ms" if travel.milliseconds is not None else "no reply"
    return Verdict(True, trip + (f", {lost:.0%} lost" if lost else ""), travel.milliseconds, lost)


def _mtu(passes: int, mtu: int) -> Verdict:
    if passes >= mtu:
        return Verdict(True, str(mtu))
    return Verdict(False, f"{passes or 'no'} bytes pass, {mtu} don't")


def _frame(path: Path, measured: PairFacts) -> Verdict | None:
    travel = path.vxlan
    if travel is None or not travel.sent:
        return None
    # The name of the check has the usual port.
    at = f" at UDP {measured.vxlan}" if measured.vxlan != VXLAN_PORT else ""
    inner = measured.mtu - path.overhead
    if not travel.arrived:
        return Verdict(False, f"no VXLAN frame arrived{at}")
    return Verdict(True, f"{travel.arrived} of {travel.sent} frames{at}, {travel.largest} of {inner} bytes")
