"""Watches the interfaces of all hosts while an encrypted overlay is tested: is anything sent in clear?

`agent.cleartext` sees what leaves each host. That covers every packet between the hosts, because each leaves
one of them. What arrives is not inspected: some kernels show decrypted packets there.
"""

from __future__ import annotations

import contextlib
import re
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.core.frozen import frozen
from overweave.core.model import VXLAN_PORT
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Clock, Reader
from overweave.overlay.agent_stages import BYE, READY, StagedReport, reaches
from overweave.remote.agent import Program

from .matrix import ESP, WIREGUARD, Traffic

READY_SECONDS, BYE_SECONDS = 10.0, 5.0
PROTOCOLS = {"1": "ICMP", "6": "TCP", "17": "UDP"}
MESSAGES = {
    "0": "a ping",
    "1": "a request for a ping",
    "2": "an answer to a ping",
    "3": "a suspected engine",
    "4": "an engine that joined",
    "5": "an engine that is gone",
    "6": "the list of all engines",
}
"""Of the gossip, by type. The others only wrap messages."""


@frozen
class Encryption:
    """How the packets of an overlay are said to be encrypted.

    ``addresses`` are those of each host outside of a tunnel. ``vxlan`` is the UDP port of VXLAN. ``tunnel``
    is the UDP port of WireGuard and ``interface`` its interface; 0 and "" if the engines encrypt with ESP.

    Engines encrypt only the VXLAN packets of networks that are to be encrypted, so others may be in clear. A
    tunnel must encrypt them all. The gossip counts in both cases if others can read it: engines of a swarm
    encrypt it themselves, engines with a cluster store don't.
    """

    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    vxlan: int = VXLAN_PORT
    tunnel: int = 0
    interface: str = ""
    ranges: tuple[str, ...] = ()
    """Of a routed network: no packet for them may leave past the tunnel."""

    @property
    def name(self) -> str:
        return WIREGUARD if self.tunnel else ESP


@dataclass
class WatchReport(StagedReport):
    """``hosts`` has the names of the others by address."""

    hosts: Mapping[str, str]
    counts: tuple[int, int] = (0, 0)
    seen: list[str] = field(default_factory=list)

    @property
    def traffic(self) -> Traffic:
        problem = self.failed or ("" if BYE in self.stages else "the program that watches it ended early")
        shown = f"its packets could not be watched: {problem}" if problem else ""
        return Traffic(*self.counts, tuple(self.seen), shown)

    def read_result(self, words: list[str]) -> None:
        if not all(re.fullmatch("[0-9a-z.:]{1,45}", word) for word in words):
            return
        to = self.hosts.get(words[1], words[1])
        match words:
            case ["sent", clear, encrypted] if (clear + encrypted).isdigit():
                self.counts = int(clear), int(encrypted)
            case ["saw", _, "gossip", kind]:
                self.seen.append(f"gossip to {to}: {MESSAGES.get(kind, 'messages between engines')}")
            case ["saw", _, "vxlan", vni, "type", ethertype]:
                self.seen.append(f"VXLAN to {to}, VNI {vni}: a frame of type 0x{ethertype}")
            case ["saw", _, "vxlan", vni, "arp", source, target]:
                self.seen.append(f"VXLAN to {to}, VNI {vni}: {source} asks who has {target} (ARP)")
            case ["saw", _, "vxlan", vni, "ip", source, target, protocol, port]:
                kind = PROTOCOLS.get(protocol, f"IP protocol {protocol}") + f" port {port}" * (port != "0")
                self.seen.append(f"VXLAN to {to}, VNI {vni}: {source} -> {target}, {kind}")


@contextlib.contextmanager
def watching(
    readers: Mapping[str, Reader],
    encryption: Encryption | None,
    vnis: Iterable[int],
    *,
    seconds: int,
    clock: Clock,
    cancel: Cancel,
) -> Iterator[Callable[[], dict[str, Traffic]]]:
    """Watch all hosts until the function that the block gets is called; none if nothing is to be encrypted.
    It returns what each host with Python sent. ``vnis`` are those of the network.

    After ``seconds`` the programs end by themselves, should the connection be lost. A host that can't be
    watched raises nothing: its `Traffic` has the problem.
    """
    if encryption is None:
        yield dict
        return
    watched = "" if encryption.tunnel else ",".join(map(str, sorted(vnis))) or "0"
    token = secrets.token_hex(8)
    names = {address: name for name, addresses in encryption.addresses.items() for address in addresses}
    reports = {name: WatchReport(names) for name in readers}
    programs: dict[str, Program[WatchReport]] = {}

    def start(name: str) -> None:
        peers = [address for address, host in names.items() if host != name]
        ranges = " ".join(encryption.ranges)
        arguments = (encryption.vxlan, watched, encryption.tunnel, encryption.interface, ranges, *peers)
        programs[name] = Program(readers[name], "cleartext", token, arguments, reports[name], seconds=seconds)
        reaches(programs[name], READY, READY_SECONDS, clock, cancel)

    def end(name: str) -> None:
        programs[name].tell(["end"])
        reaches(programs[name], BYE, BYE_SECONDS, clock, cancel)

    def on_each(hosts: Iterable[str], work: Callable[[str], None]) -> None:
        for name, error in each(hosts, work, cancel=cancel).errors.items():
            reports[name].failed = error.message

    def stop() -> dict[str, Traffic]:
        on_each(programs, end)
        no_python = {name for name, program in programs.items() if program.no_python}
        return {name: report.traffic for name, report in reports.items() if name not in no_python}

    try:
        on_each(readers, start)
        yield stop
    finally:
        for program in programs.values():
            program.close()
