"""Reads the report of one end of a measurement (agent/probe/pairs.py). Its lines are not trusted."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from overweave.agent.probe.pairs import BYE, DONE, READY, REPEATED, TOLD, UNDERLAY, VXLAN
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line

# [0-9] and not \d, which also matches the digits of other scripts.
_PORT, _ADDRESS, _ERRNO = r"(tcp|udp) [0-9]{1,5}", r"[0-9a-f.:]{2,45}", r"E[A-Z0-9]{1,20}"
_PLANE, _NUMBER = f"({UNDERLAY}|{VXLAN})", r"[0-9]{1,6}"
VALID_LINE_PATTERN = re.compile(
    rf"{READY}|{DONE}|{TOLD}|{REPEATED}|{BYE}|failed {_PLANE} .+"
    rf"|listening {_PORT} {_ADDRESS}"
    rf"|taken {_PORT} {_ADDRESS} {_ERRNO} [A-Za-z0-9._?-]{{1,40}} [0-9]{{1,9}}"
    rf"|probed {_PORT} {_NUMBER} (ok|silent|mute|stalls|{_ERRNO})"
    rf"|received {_PORT} {_NUMBER}"
    rf"|pinged {_PLANE} {_NUMBER} {_NUMBER} (-|{_NUMBER}\.{_NUMBER}) (-|{_ERRNO})"
    rf"|arrived {_PLANE} {_NUMBER} {_NUMBER} {_NUMBER}"
)


@dataclass(frozen=True, order=True)
class Port:
    """A TCP or UDP port. ``protocol`` is tcp or udp."""

    protocol: str
    number: int

    def __str__(self) -> str:
        return f"{self.protocol.upper()} {self.number}"


@frozen
class TakenPort:
    """A port of a host that another process already holds.

    - ``errno``: the name of the error from trying to listen on it, such as EADDRINUSE.
    - ``process``: the name of the process that holds it; empty if unknown.
    """

    port: Port
    address: str
    errno: str
    process: str
    pid: int


@dataclass
class PairsAgentReport:
    """The parsed output so far of the program that probes the other hosts from one host.

    A plane is either the underlay (the hosts' own network) or VXLAN. Peers are identified by their number.

    - ``stages``: the stages that the program has reported.
    - ``failed``: by plane, why it could not be measured.
    - ``listening``: the (port, address) pairs on which the program listens.
    - ``taken``: the ports that other processes hold, by port and address.
    - ``probed``: the result of each port probe, by port and peer.
    - ``received``: the (port, peer) pairs of the probes that arrived at this host.
    - ``pinged``: by plane and peer, the number of small echo requests sent, their shortest round trip in
      milliseconds, and the errno of a request that could not be sent.
    - ``arrived``: by plane and peer, the number of echo requests received, and the size of the largest in
      bytes.
    """

    stages: set[str] = field(default_factory=set)
    failed: dict[str, str] = field(default_factory=dict)
    listening: set[tuple[Port, str]] = field(default_factory=set)
    taken: dict[tuple[Port, str], TakenPort] = field(default_factory=dict)
    probed: dict[tuple[Port, int], str] = field(default_factory=dict)
    received: set[tuple[Port, int]] = field(default_factory=set)
    pinged: dict[tuple[str, int], tuple[int, float | None, str]] = field(default_factory=dict)
    arrived: dict[tuple[str, int], tuple[int, int]] = field(default_factory=dict)

    def read(self, words: list[str], /) -> None:
        """Record one line of the agent's output. Malformed lines are ignored."""
        if not VALID_LINE_PATTERN.fullmatch(" ".join(words)):
            return
        match words:
            case [stage]:
                self.stages.add(stage)
            case ["failed", plane, *why]:
                self.failed[plane] = to_safe_line(" ".join(why))
            case ["listening", protocol, number, address]:
                self.listening.add((Port(protocol, int(number)), address))
            case ["taken", protocol, number, address, errno, process, pid]:
                port = Port(protocol, int(number))
                self.taken[port, address] = TakenPort(
                    port, address, errno, process.removeprefix("-"), int(pid)
                )
            case ["probed", protocol, number, peer, result]:
                self.probed[Port(protocol, int(number)), int(peer)] = result
            case ["received", protocol, number, peer]:
                self.received.add((Port(protocol, int(number)), int(peer)))
            case ["pinged", plane, peer, sent, trip, errno]:
                milliseconds = None if trip == "-" else float(trip)
                self.pinged[plane, int(peer)] = int(sent), milliseconds, errno.removeprefix("-")
            case ["arrived", plane, peer, count, largest]:
                self.arrived[plane, int(peer)] = int(count), int(largest)
