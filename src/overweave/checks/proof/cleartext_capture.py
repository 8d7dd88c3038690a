"""Watches the interfaces of all hosts while an encrypted overlay is tested: is anything sent in clear?

`agent.probe.cleartext` sees what leaves each host. That covers every packet between the hosts, because each
leaves one of them. What arrives is not inspected: some kernels show decrypted packets there.
"""

from __future__ import annotations

import contextlib
import re
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.checks.probing.agent_stages import BYE, READY, StagedReport, wait_for_stage
from overweave.core.frozen import frozen
from overweave.core.model import VXLAN_PORT
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import Clock, Reader
from overweave.remote.agent import AgentProgram

from .matrix import ESP, WIREGUARD, EncryptionTraffic

READY_SECONDS, BYE_SECONDS = 10.0, 5.0
PROTOCOLS = {"1": "ICMP", "6": "TCP", "17": "UDP"}
GOSSIP_MESSAGE_TEXTS = {
    "0": "a ping",
    "1": "a request for a ping",
    "2": "an answer to a ping",
    "3": "a suspected engine",
    "4": "an engine that joined",
    "5": "an engine that is gone",
    "6": "the list of all engines",
}
"""Descriptions of the gossip's messages, by type. The other types only wrap messages."""


@frozen
class ExpectedEncryption:
    """The way in which an overlay's packets are supposed to be encrypted.

    Docker engines encrypt only the VXLAN packets of networks that are to be encrypted, so those of other
    networks may be unencrypted. A WireGuard tunnel must encrypt them all. In both cases, the gossip between
    engines counts as unencrypted traffic if others can read it: engines of a swarm encrypt it themselves,
    engines with a cluster store don't.

    - ``addresses``: by host, its addresses outside any tunnel.
    - ``vxlan``: the UDP port of VXLAN.
    - ``tunnel``: the UDP port of WireGuard; 0 if the engines encrypt with ESP.
    - ``interface``: WireGuard's interface; empty if the engines encrypt with ESP.
    """

    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    vxlan: int = VXLAN_PORT
    tunnel: int = 0
    interface: str = ""
    ranges: tuple[str, ...] = ()
    """Of a routed network: no packet for them may leave past the tunnel."""

    @property
    def name(self) -> str:
        """The name of the protocol that encrypts: WireGuard or ESP."""
        return WIREGUARD if self.tunnel else ESP


@dataclass
class CaptureReport(StagedReport):
    """The parsed output of `agent.probe.cleartext`, which watches for unencrypted packets on one host.

    - ``hosts``: the other hosts' names, by address.
    - ``counts``: the numbers of unencrypted and of encrypted packets that the host sent.
    - ``seen``: descriptions of unencrypted packets.
    """

    hosts: Mapping[str, str]
    counts: tuple[int, int] = (0, 0)
    seen: list[str] = field(default_factory=list)

    @property
    def traffic(self) -> EncryptionTraffic:
        """The host's packet counts, with the reason if the capture failed."""
        problem = self.failed or ("" if BYE in self.stages else "the program that watches it ended early")
        shown = f"its packets could not be watched: {problem}" if problem else ""
        return EncryptionTraffic(*self.counts, tuple(self.seen), shown)

    def read_result(self, words: list[str]) -> None:
        """Record one line of the capture's output: the packet totals, or a description of an unencrypted
        packet."""
        if not all(re.fullmatch("[0-9a-z.:]{1,45}", word) for word in words):
            return
        destination = self.hosts.get(words[1], words[1])
        match words:
            case ["sent", clear, encrypted] if (clear + encrypted).isdecimal():
                self.counts = int(clear), int(encrypted)
            case ["saw", _, "gossip", kind]:
                self.seen.append(
                    f"gossip to {destination}: {GOSSIP_MESSAGE_TEXTS.get(kind, 'messages between engines')}"
                )
            case ["saw", _, "vxlan", vni, "type", ethertype]:
                self.seen.append(f"VXLAN to {destination}, VNI {vni}: a frame of type 0x{ethertype}")
            case ["saw", _, "vxlan", vni, "arp", source, target]:
                self.seen.append(f"VXLAN to {destination}, VNI {vni}: {source} asks who has {target} (ARP)")
            case ["saw", _, "vxlan", vni, "ip", source, target, protocol, port]:
                kind = PROTOCOLS.get(protocol, f"IP protocol {protocol}") + (
                    f" port {port}" if port != "0" else ""
                )
                self.seen.append(f"VXLAN to {destination}, VNI {vni}: {source} -> {target}, {kind}")


@contextlib.contextmanager
def capture_cleartext(
    readers: Mapping[str, Reader],
    encryption: ExpectedEncryption | None,
    vnis: Iterable[int],
    *,
    seconds: int,
    clock: Clock,
    cancel: CancelFlag,
) -> Iterator[Callable[[], dict[str, EncryptionTraffic]]]:
    """Count the encrypted and unencrypted packets that all hosts send, and yield a function that stops the
    capture.

    That function returns what each host with Python sent. Nothing is captured if ``encryption`` is None.
    ``vnis`` are those of the network; if none is known, all VXLAN in clear counts.

    After ``seconds`` the programs end by themselves, in case the connection is lost. A host that can't be
    watched raises nothing: its `EncryptionTraffic` has the problem.
    """
    if encryption is None:
        yield dict
        return
    vni_filter = "" if encryption.tunnel else ",".join(map(str, sorted(vnis)))
    token = secrets.token_hex(8)
    names = {address: name for name, addresses in encryption.addresses.items() for address in addresses}
    reports = {name: CaptureReport(names) for name in readers}
    programs: dict[str, AgentProgram[CaptureReport]] = {}

    def start_capture(name: str) -> None:
        peers = [address for address, host in names.items() if host != name]
        ranges = " ".join(encryption.ranges)
        arguments = (encryption.vxlan, vni_filter, encryption.tunnel, encryption.interface, ranges, *peers)
        programs[name] = AgentProgram(
            readers[name], "cleartext", token, arguments, reports[name], seconds=seconds
        )
        wait_for_stage(programs[name], READY, READY_SECONDS, clock, cancel)

    def end_capture(name: str) -> None:
        programs[name].send_lines(["end"])
        wait_for_stage(programs[name], BYE, BYE_SECONDS, clock, cancel)

    def run_and_record_errors(hosts: Iterable[str], work: Callable[[str], None]) -> None:
        """Run ``work`` for the hosts in parallel, and store any error in that host's capture report."""
        for name, error in run_parallel(hosts, work, cancel=cancel).errors.items():
            reports[name].failed = error.message

    def stop_and_collect() -> dict[str, EncryptionTraffic]:
        """Stop all captures, and return the encrypted and unencrypted packet counts of each host that has
        Python."""
        run_and_record_errors(programs, end_capture)
        no_python = {name for name, program in programs.items() if program.no_python}
        return {name: report.traffic for name, report in reports.items() if name not in no_python}

    try:
        run_and_record_errors(readers, start_capture)
        yield stop_and_collect
    finally:
        for program in programs.values():
            program.close()
