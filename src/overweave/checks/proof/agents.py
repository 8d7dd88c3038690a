"""Checks between containers, made by `agent.probe.proof` in the network namespace of each.

It uses nothing of the container's image and starts nothing in the container. One process on each host talks
to all its peers at once, so 600 pairs take seconds.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from overweave.agent.probe.transfer import STREAM_BYTES
from overweave.checks.probing.agent_stages import READY, StagedReport
from overweave.checks.probing.verdict import Verdict
from overweave.core.frozen import frozen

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
PING_SERIES_PATTERN = rf"[0-9]{{1,4}} [0-9]{{1,4}} (-|{_MILLISECONDS}) (-|{_ERRNO})"
"""The pattern for an `agent.probe.ping.PingSeries` in an agent's output."""
_RESULT_PATTERNS = {
    "dns": re.compile(
        rf"[0-9.]{{7,15}}|[0-9a-f]{{1,4}}:[0-9a-f:]{{1,34}}|rcode [0-9]{{1,2}}|no address|no answer|{_ERRNO}"
    ),
    "icmp": re.compile(PING_SERIES_PATTERN),
    "mtu": re.compile("[01]"),
    "connect": re.compile(f"{_MILLISECONDS}|{_ERRNO}"),
    "tcp": re.compile(
        rf"ok|no connection|closed|other bytes came|stalled after [0-9]{{1,10}} bytes|{_ERRNO}"
    ),
    "came": re.compile("[0-9]{1,3}"),
    "reached": re.compile(""),
}


@dataclass
class AgentReport(StagedReport):
    """The parsed output of the program that runs the connectivity checks on one host.

    - ``ports``: the TCP and the UDP port on which the program listens; both 0 until it is ready.
    - ``results``: the text of each result, keyed by the first word of its output line (the check) and the
      peer's number.
    - ``forked``: the reports of its further jobs, by their index.
    """

    ports: tuple[int, ...] = (0, 0)
    results: dict[tuple[str, int], str] = field(default_factory=dict)
    forked: dict[str, AgentReport] = field(default_factory=dict)

    def read_result(self, words: list[str]) -> None:
        """Record one output line: the program's listening ports, or one check's result against a peer.
        Malformed lines are ignored."""
        kind, peer, result = words[0], words[1], " ".join(words[2:])
        if not re.fullmatch(_PEER, peer):
            return
        if kind == "job" and result and peer in self.forked:
            self.forked[peer].read(words[2:])
        elif kind == READY and re.fullmatch(_PEER, result):
            if all(0 < int(port) < 1 << 16 for port in (peer, result)):
                self.stages.add(READY)
                self.ports = int(peer), int(result)
        elif kind in _RESULT_PATTERNS and _RESULT_PATTERNS[kind].fullmatch(result):
            self.results[kind, int(peer)] = result

    def get_verdict(self, check: str, peer: int, *, address: str, mtu: int) -> Verdict | None:
        """Return the verdict of one check against a peer, or None if this host reported nothing. ``address``
        is the peer's."""
        result = self.results.get((check, peer))
        if result is None:
            return None
        match check, result:
            case "icmp", _:
                return _judge_pings(*result.split())
            case "mtu", "1":
                return Verdict(True, str(mtu))
            case "mtu", _:
                return Verdict(False, f"no reply to a packet of {mtu} bytes")
            case "tcp", "ok":
                return Verdict(True, str(STREAM_BYTES))
            case "connect", _ if not result.startswith("E"):
                return Verdict(True, f"{float(result):g} ms", float(result))
        return Verdict(result == address, EXPLANATIONS.get(result, result))


def _judge_pings(sent: str, answered: str, round_trip: str, error: str) -> Verdict:
    """Turn the text fields of a ping series into a verdict, which passes if any ping was answered."""
    if round_trip == "-" or not int(answered) or not int(sent):
        why = f"no reply to {int(sent)} pings" if error == "-" else EXPLANATIONS.get(error, error)
        return Verdict(False, why, None, 1.0)
    lost = max(0.0, 1 - int(answered) / int(sent))
    return Verdict(
        True, f"{float(round_trip):.3g} ms" + (f", {lost:.0%} lost" if lost else ""), float(round_trip), lost
    )


LIGHT_STAGE, HEAVY_STAGE = "light-done", "heavy-done"
DirectedPair = tuple[str, str]
"""The hosts that a check goes from and to."""


@frozen
class ProbeEndpoint:
    """The running container from which a host runs its connectivity checks.

    - ``name``: the container's DNS name.
    - ``address``, ``address6``: its IPv4 and any IPv6 address on the tested network.
    - ``pid``: the host's ID of a process in the container's network namespace.
    - ``mac``: its MAC address on the tested network; empty if unknown.
    """

    host: str
    name: str
    address: str
    pid: int
    mac: str = ""
    address6: str = ""


@frozen
class AgentResults:
    """The results of the connectivity checks from all hosts.

    - ``verdicts``: for each (source, target) pair of hosts, the verdict of each check.
    - ``lost``: by host, why it could not take part although it has Python.
    - ``no_python``: the hosts without Python.
    - ``reached``: by host, the targets that answered although they must be unreachable.
    """

    verdicts: Mapping[DirectedPair, dict[str, Verdict]]
    lost: Mapping[str, str]
    no_python: frozenset[str]
    reached: Mapping[str, tuple[str, ...]]
