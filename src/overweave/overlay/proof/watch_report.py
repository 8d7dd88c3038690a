"""What the program that watches one host's interface reports (templates/proof-watch.pl). Its lines are not
trusted."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from overweave.core.printable import one_line

from .matrix import Traffic

ROLE = "watch"
READY, BYE = "ready", "bye"
LIMIT = 1 << 16
"""Bytes that are read from one host. It sends twenty lines at most."""
PROTOCOLS = {1: "ICMP", 6: "TCP", 17: "UDP"}
MESSAGES = {
    0: "a ping",
    1: "a request for a ping",
    2: "an answer to a ping",
    3: "a suspected engine",
    4: "an engine that joined",
    5: "an engine that is gone",
    6: "the list of all engines",
}
"""Of the gossip, by type. The others only wrap messages."""


@dataclass
class WatchReport:
    """Everything that one host said so far. ``hosts`` has the names of the others by address."""

    token: str
    hosts: Mapping[str, str]
    said: set[str] = field(default_factory=set)
    problem: str = ""
    no_perl: bool = False
    clear: int = 0
    encrypted: int = 0
    seen: list[str] = field(default_factory=list)

    @property
    def traffic(self) -> Traffic:
        problem = self.problem or ("" if BYE in self.said else "the program that watches it ended early")
        shown = f"its packets could not be watched: {problem}" if problem else ""
        return Traffic(self.clear, self.encrypted, tuple(self.seen), shown)

    def line(self, data: bytes) -> None:
        """Take in a line, and ignore one that makes no sense."""
        token, role, what, rest = (*data.decode(errors="replace").strip().split(" ", 3), "", "", "", "")[:4]
        if (token, role) != (self.token, ROLE):
            return
        if what in (READY, BYE):
            self.said.add(what)
        elif what == "missing":
            self.no_perl = True
        elif what == "failed":
            self.problem = one_line(rest, 100) or "it gave no reason"
        elif what == "sent" and (counts := _SENT.fullmatch(rest)):
            self.clear, self.encrypted = int(counts[1]), int(counts[2])
        elif what == "saw" and (packet := _GOSSIP.fullmatch(rest) or _VXLAN.fullmatch(rest)):
            self.seen.append(self._packet(packet))

    def _packet(self, match: re.Match[str]) -> str:
        fields = match.groupdict()
        to = self.hosts.get(fields["host"], fields["host"])
        if "message" in fields:
            return f"gossip to {to}: {MESSAGES.get(int(fields['message']), 'messages between engines')}"
        return f"VXLAN to {to}, VNI {fields['vni']}: {_frame(fields)}"


def _frame(fields: Mapping[str, str | None]) -> str:
    if fields["type"]:
        return f"a frame of type 0x{fields['type']}"
    if fields["asks"]:
        return f"{fields['asks']} asks who has {fields['whose']} (ARP)"
    protocol, port = int(fields["protocol"] or 0), int(fields["port"] or 0)
    kind = PROTOCOLS.get(protocol, f"IP protocol {protocol}")
    return f"{fields['source']} -> {fields['target']}, {kind}{f' port {port}' if port else ''}"


_ADDRESS = r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}"
_HOST = r"[0-9a-f.:]{2,45}"
_SENT = re.compile(r"([0-9]{1,12}) ([0-9]{1,12})")
_GOSSIP = re.compile(rf"(?P<host>{_HOST}) gossip (?P<message>[0-9]{{1,2}})")
_VXLAN = re.compile(
    rf"(?P<host>{_HOST}) vxlan (?P<vni>[0-9]{{1,8}}) (?:"
    rf"ip (?P<source>{_ADDRESS}) (?P<target>{_ADDRESS}) (?P<protocol>[0-9]{{1,3}}) (?P<port>[0-9]{{1,5}})"
    rf"|arp (?P<asks>{_ADDRESS}) (?P<whose>{_ADDRESS})"
    r"|type (?P<type>[0-9a-f]{4}))"
)
