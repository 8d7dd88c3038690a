"""What `agent.proof` reports from one host, and the verdicts that follow."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from overweave.agent.transfer import PAYLOAD
from overweave.overlay.agent_stages import READY, StagedReport

from .matrix import Verdict

EXPLANATIONS = {
    "ECONNREFUSED": "refused",
    "EHOSTUNREACH": "no route to it, or no neighbour entry",
    "ENETUNREACH": "no route to it",
    "ETIMEDOUT": "no answer",
    "ECONNRESET": "reset",
    "EPERM": "an egress firewall rule forbids it",
    "rcode 2": "the resolver failed",
    "rcode 3": "no such name",
    "rcode 5": "refused",
}
# \d would also match the digits of other scripts.
_PEER, _MILLISECONDS, _ERRNO = r"[0-9]{1,6}", r"[0-9]{1,6}\.[0-9]{1,6}", r"E[A-Z0-9]{1,20}"
SERIES = rf"[0-9]{{1,4}} [0-9]{{1,4}} (-|{_MILLISECONDS}) (-|{_ERRNO})"
"""An `agent.ping.Series`."""
_RESULTS = {
    "dns": rf"[0-9.]{{7,15}}|rcode [0-9]{{1,2}}|no address|no answer|{_ERRNO}",
    "icmp": SERIES,
    "mtu": "[01]",
    "connect": f"{_MILLISECONDS}|{_ERRNO}",
    "tcp": rf"ok|no connection|closed|other bytes came|stalled after [0-9]{{1,10}} bytes|{_ERRNO}",
    "came": "[0-9]{1,3}",
    "reached": "",
}


@dataclass
class AgentReport(StagedReport):
    """``ports``: where it listens, TCP and UDP. ``results`` are by the first word of their line and the
    number of the peer."""

    ports: tuple[int, ...] = (0, 0)
    results: dict[tuple[str, int], str] = field(default_factory=dict)

    def read_result(self, words: list[str]) -> None:
        kind, peer, result = words[0], words[1], " ".join(words[2:])
        if not re.fullmatch(_PEER, peer):
            return
        if kind == READY and re.fullmatch(_PEER, result):
            if all(0 < int(port) < 1 << 16 for port in (peer, result)):
                self.stages.add(READY)
                self.ports = int(peer), int(result)
        elif kind in _RESULTS and re.fullmatch(_RESULTS[kind], result):
            self.results[kind, int(peer)] = result

    def verdict(self, check: str, peer: int, *, address: str, mtu: int) -> Verdict | None:
        """None if this host reported nothing. ``address`` is the peer's."""
        result = self.results.get((check, peer))
        if result is None:
            return None
        match check, result:
            case "icmp", _:
                return _pings(*result.split())
            case "mtu", "1":
                return Verdict(True, str(mtu))
            case "mtu", _:
                return Verdict(False, f"no reply to a packet of {mtu} bytes")
            case "tcp", "ok":
                return Verdict(True, str(PAYLOAD))
            case "connect", _ if not result.startswith("E"):
                return Verdict(True, f"{float(result):g} ms", float(result))
        return Verdict(result == address, EXPLANATIONS.get(result, result))


def _pings(sent: str, answered: str, trip: str, error: str) -> Verdict:
    if trip == "-" or not int(answered) or not int(sent):
        why = f"no reply to {int(sent)} pings" if error == "-" else EXPLANATIONS.get(error, error)
        return Verdict(False, why, None, 1.0)
    lost = max(0.0, 1 - int(answered) / int(sent))
    return Verdict(True, f"{float(trip):.3g} ms" + (f", {lost:.0%} lost" if lost else ""), float(trip), lost)
