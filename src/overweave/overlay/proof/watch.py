"""Watches the interfaces of all hosts while an encrypted overlay is tested: is anything sent in clear?

A program on each host sees what leaves it. That covers every packet between the hosts, because each leaves
one of them. What arrives is not inspected: some kernels show decrypted packets there.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.core.errors import OverweaveError
from overweave.core.model import VXLAN_PORT
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Clock, Reader
from overweave.remote.perl_program import Program

from .matrix import ESP, WIREGUARD, Traffic
from .watch_report import BYE, LIMIT, READY, ROLE, WatchReport

READY_SECONDS, BYE_SECONDS = 10.0, 5.0


@dataclass(frozen=True)
class Encryption:
    """How the packets of an overlay are said to be encrypted.

    ``addresses`` are those of each host outside of a tunnel. ``vxlan`` is the UDP port of VXLAN. ``tunnel``
    is the UDP port of WireGuard and ``interface`` its interface; 0 and "" if the engines encrypt with ESP.

    Engines encrypt only the VXLAN packets of networks that are to be encrypted, so others may be in clear. A
    tunnel has to carry them all. The gossip counts in both cases if others can read it: engines of a swarm
    encrypt it themselves, engines with a cluster store don't.
    """

    addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    vxlan: int = VXLAN_PORT
    tunnel: int = 0
    interface: str = ""

    @property
    def name(self) -> str:
        return WIREGUARD if self.tunnel else ESP


Stop = Callable[[], dict[str, Traffic]]
"""Ends the watch. Returns what each host sent, and nothing at all if a host has no Perl."""


@contextlib.contextmanager
def watching(
    readers: Mapping[str, Reader],
    encryption: Encryption | None,
    vnis: Iterable[int],
    *,
    seconds: int,
    clock: Clock,
    cancel: Cancel,
) -> Iterator[Stop]:
    """Watch all hosts until the function that the block gets is called; none if nothing is to be encrypted.
    ``vnis`` are those of the network.

    After ``seconds`` the programs end by themselves, should the connection be lost. A host that can't be
    watched raises nothing: its `Traffic` has the problem.
    """
    if encryption is None:
        yield dict
        return
    numbers = ",".join(map(str, sorted(vnis))) or "0"
    tunnel = (str(encryption.tunnel), encryption.interface) if encryption.tunnel else ("0", "-")
    watched = (str(encryption.vxlan), "-" if encryption.tunnel else numbers, *tunnel)
    token = secrets.token_hex(8)
    names = {address: name for name, addresses in encryption.addresses.items() for address in addresses}
    reports = {name: WatchReport(token, names) for name in readers}
    programs: dict[str, Program[WatchReport]] = {}

    def start(name: str) -> None:
        others = [address for address, host in names.items() if host != name]
        words = (ROLE, token, str(seconds), *watched, *others)
        programs[name] = Program(readers[name], "proof-watch.pl", words, reports[name], limit=LIMIT)
        programs[name].listen(_says(READY), READY_SECONDS, clock, cancel)

    def end(name: str) -> None:
        programs[name].tell(["end"])
        programs[name].listen(_says(BYE), BYE_SECONDS, clock, cancel)

    def stop() -> dict[str, Traffic]:
        note_problems(each(programs, end, cancel=cancel).errors)
        if any(report.no_perl for report in reports.values()):
            return {}
        return {name: report.traffic for name, report in reports.items()}

    def note_problems(errors: Mapping[str, OverweaveError]) -> None:
        for name, error in errors.items():
            reports[name].problem = error.message

    try:
        note_problems(each(readers, start, cancel=cancel).errors)
        yield stop
    finally:
        for program in programs.values():
            program.close()


def _says(word: str) -> Callable[[WatchReport], bool]:
    return lambda report: word in report.said or bool(report.problem) or report.no_perl
