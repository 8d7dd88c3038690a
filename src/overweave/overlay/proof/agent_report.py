"""What the program on one host reports (templates/proof-agent.pl). Its lines are not trusted."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from overweave.core.printable import one_line

from .matrix import Verdict

ROLE = "proof"
READY, LIGHT, HEAVY, BYE = "ready", "light-done", "heavy-done", "bye"
LIMIT = 4 << 20
"""Bytes that are read from one host: 1000 peers need a tenth of it."""
WORDS = {
    "ECONNREFUSED": "refused",
    "EHOSTUNREACH": "no route to it, or no neighbour entry",
    "ENETUNREACH": "no route to it",
    "ETIMEDOUT": "no answer",
    "ECONNRESET": "reset",
    "EPERM": "an egress firewall rule forbids it",
}
RCODES = {"rcode 3": "no such name", "rcode 2": "the resolver failed", "rcode 5": "refused"}


@dataclass
class AgentReport:
    """Everything that one host said so far. Peers have numbers; an unknown number does no harm.

    ``ports``: it listens on these, TCP and UDP; (0, 0) until it is ready. ``came`` counts datagrams by the
    number of their sender. ``failed`` says why it can't take part.
    """

    token: str
    ports: tuple[int, int] = (0, 0)
    said: set[str] = field(default_factory=set)
    failed: str = ""
    no_perl: bool = False
    answers: dict[tuple[str, int], tuple[str, ...]] = field(default_factory=dict)
    came: dict[int, int] = field(default_factory=dict)
    reached: set[int] = field(default_factory=set)

    def line(self, data: bytes) -> None:
        """Take in a line, and ignore one that makes no sense."""
        words = data.decode(errors="replace").split()
        if len(words) < 3 or words[:2] != [self.token, ROLE]:
            return
        what, rest = words[2], " ".join(words[3:])
        if what in (LIGHT, HEAVY, BYE):
            self.said.add(what)
        elif what == "failed":
            self.failed = one_line(rest, 100) or "it gave no reason"
        elif what == "missing":
            self.no_perl = True
        elif match := SHAPES.get(what, NOTHING).fullmatch(rest):
            self._take(what, match.groups())

    def _take(self, what: str, words: tuple[str, ...]) -> None:
        first = int(words[0])
        if what == READY:
            ports = (first, int(words[1]))
            if all(0 < port < 1 << 16 for port in ports):
                self.said.add(READY)
                self.ports = ports
        elif what == "came":
            self.came[first] = int(words[1])
        elif what == "reached":
            self.reached.add(first)
        else:
            self.answers[what, first] = words[1:]

    def verdict(self, check: str, peer: int, *, address: str, mtu: int, payload: int) -> Verdict | None:
        """What this host says of a check with a peer, None for nothing. ``address`` is the peer's."""
        words = self.answers.get((check, peer))
        if words is None:
            return None
        match check:
            case "dns":
                return Verdict(words[0] == address, RCODES.get(words[0]) or _explain(words[0]))
            case "icmp":
                return _echoes(*words)
            case "mtu":
                arrived = words[0] == "1"
                return Verdict(arrived, str(mtu) if arrived else f"no reply to a packet of {mtu} bytes")
            case "connect":
                trip = None if words[0].startswith("E") else float(words[0])
                return Verdict(trip is not None, _explain(words[0]) if trip is None else f"{trip:g} ms", trip)
            case _:
                return Verdict(words[0] == "ok", str(payload) if words[0] == "ok" else _explain(words[0]))


def _echoes(sent: str, answered: str, trip: str, error: str) -> Verdict:
    went, came = int(sent), int(answered)
    if trip == "-" or not came or not went:
        why = f"no reply to {went} pings" if error == "-" else _explain(error)
        return Verdict(False, why, None, 1.0)
    lost = max(0.0, 1 - came / went)
    detail = f"{float(trip):.3g} ms" + (f", {lost:.0%} lost" if lost else "")
    return Verdict(True, detail, float(trip), lost)


def _explain(error: str) -> str:
    return WORDS.get(error, error)


# \d would also match the digits of other scripts.
_PEER = r"([0-9]{1,6})"
_ERRNO = r"E[A-Z0-9]{1,20}"
SHAPES = {
    READY: re.compile(r"([0-9]{1,5}) ([0-9]{1,5})"),
    "dns": re.compile(rf"{_PEER} ([0-9.]{{7,15}}|rcode [0-9]{{1,2}}|no address|no answer|{_ERRNO})"),
    "icmp": re.compile(rf"{_PEER} ([0-9]{{1,4}}) ([0-9]{{1,4}}) (-|[0-9]{{1,6}}\.[0-9]{{1,6}}) (-|{_ERRNO})"),
    "mtu": re.compile(rf"{_PEER} ([01])"),
    "connect": re.compile(rf"{_PEER} ([0-9]{{1,6}}\.[0-9]{{1,6}}|{_ERRNO})"),
    "tcp": re.compile(
        rf"{_PEER} (ok|no connection|closed|other bytes came|stalled after [0-9]{{1,10}} bytes|{_ERRNO})"
    ),
    "came": re.compile(rf"{_PEER} ([0-9]{{1,3}})"),
    "reached": re.compile(_PEER),
}
NOTHING = re.compile(r"(?!)")
