"""Measures what each host can send to each other one, in both directions.

A program on every host opens the ports that its peers must reach, unless another process has them. Then it
probes its peers: their ports, echo requests on the underlay, and the same through a real VXLAN device of the
kernel. If another process has a port, that process answers a connection or a ping of the gossip. The programs
end with their streams, and with them everything that they opened.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import MappingProxyType

from overweave.agent.pair_ports import BULK, CONNECT, ECHO, GOSSIP
from overweave.agent.pairs import BYE, DONE, READY, REPEATED
from overweave.core.errors import OverweaveError
from overweave.core.grouping import grouped
from overweave.core.ip import is_ipv6, vxlan_overhead
from overweave.core.parallel import WIDTH, Cancel, each, width_among
from overweave.core.protocols import Clock, Reader
from overweave.remote.agent import NO_PYTHON, Program

from .paths import Listen, PairFacts, assemble
from .report import Port, Report

LOWEST_VNI, HIGHEST_VNI = 16_000_000, (1 << 24) - 1
"""Engines count up from 256 or 4096, so they don't use these VNIs."""
SECONDS = {READY: 6.0, DONE: 6.0, REPEATED: 6.0, BYE: 3.0}
"""The longest that each stage may take, in seconds. Probes give up after 1.6 s."""
SLACK_PER_HOST = 0.1
LIFE_SECONDS, LIFE_PER_PEER = 20, 2
"""A program ends by itself, even if the connection or the operator's machine is gone. It lives longer in a
large fleet, where the first one waits until the last one has had its turn."""
OUTPUT_BYTES = 4 << 20
"""The most that is read from one host. 1000 peers need a tenth of it."""


def measure(
    readers: Mapping[str, Reader],
    addresses: Mapping[str, str],
    listens: Mapping[str, tuple[Listen, ...]],
    *,
    mtu: int,
    vxlan: int,
    clock: Clock,
    cancel: Cancel,
    routers: Mapping[str, tuple[str, int]] = MappingProxyType({}),
    segments: bool = False,
) -> PairFacts:
    """Measure all directed pairs of hosts. ``addresses`` has the address that each host advertises. Packets
    have up to ``mtu`` bytes, and VXLAN frames go to the UDP port ``vxlan``. A host that can't take part is no
    error: the result says why.

    ``routers``: where the others find hosts that are behind a router, as an address and the port that
    is forwarded, 0 for all. ``segments``: also try whether TCP passes segments as large as the hosts make
    them.
    """
    token, vni = secrets.token_hex(8), LOWEST_VNI + secrets.randbelow(HIGHEST_VNI - LOWEST_VNI)
    numbers = {name: number for number, name in enumerate(addresses)}
    life = LIFE_SECONDS + LIFE_PER_PEER * (len(addresses) - 1)
    agents: dict[str, Program[Report]] = {}
    lost: dict[str, str] = {}

    def are_peers(name: str, other: str) -> bool:
        # There is no path from an IPv4 address to an IPv6 address.
        return other != name and is_ipv6(addresses[name]) == is_ipv6(addresses[other])

    def start(name: str) -> None:
        address = addresses[name]
        arguments = numbers[name], address, mtu, vni, vxlan, mtu - vxlan_overhead(address)
        agents[name] = agent = Program(
            readers[name], "pairs", token, arguments, Report(), seconds=life, limit=OUTPUT_BYTES
        )
        peers = (
            " ".join(map(str, ("peer", numbers[other], *routers.get(other, (addresses[other],)))))
            for other in addresses
            if are_peers(name, other)
        )
        ports = (
            f"listen {want.port.protocol} {want.port.number} {want.address or address} {want.heard:d}"
            for want in listens.get(name, ())
        )
        agent.tell([*peers, *ports, "prepare"])

    def stage(names: Iterable[str], what: str, first: Callable[[str], None], width: int = WIDTH) -> None:
        def work(name: str) -> None:
            first(name)
            seconds = SECONDS[what] + SLACK_PER_HOST * len(addresses)
            if not agents[name].listen(lambda report: what in report.stages, seconds, clock, cancel):
                raise OverweaveError(_why_lost(agents[name]))

        outcome = each([name for name in names if name not in lost], work, cancel=cancel, width=width)
        lost.update({name: e.message for name, e in outcome.errors.items()})

    try:
        stage(addresses, READY, start)
        present = [name for name in addresses if name not in lost]
        lines = {
            other: {
                (port, numbers[other]): f"probe {port.protocol} {port.number} {numbers[other]} {mode}"
                for port, mode in _probes(
                    agents[other].report, addresses[other], listens.get(other, ()), segments
                )
            }
            for other in present
        }
        for name in present:
            agents[name].tell(line for to in present if are_peers(name, to) for line in lines[to].values())
        width = width_among(len(present))
        stage(present, DONE, lambda name: agents[name].tell(["go"]), width)
        by_probe = {probe: line for of_host in lines.values() for probe, line in of_host.items()}
        again = _worth_repeating({name: agents[name].report for name in present}, by_probe)
        stage(again, REPEATED, lambda name: agents[name].tell([*again[name], "again"]), width)
        # No program may end before all are done, because each one answers the others.
        stage(present, BYE, lambda name: agents[name].tell(["end"]))
    finally:
        for agent in agents.values():
            agent.close()
    return assemble(mtu, addresses, {name: agent.report for name, agent in agents.items()}, lost, vxlan)


def _worth_repeating(
    reports: Mapping[str, Report], lines: Mapping[tuple[Port, int], str]
) -> dict[str, list[str]]:
    """For each host, the ``lines`` of its probes that got no answer at a port that answers elsewhere. A
    connection has time for only two SYNs, and among thousands some lose both."""
    results = [(name, *result) for name, report in reports.items() for result in report.probed.items()]
    answering = {port for _, (port, _), result in results if result == "ok"}
    return grouped(
        (name, lines[probe])
        for name, probe, result in results
        if result in ("silent", "mute") and probe[0] in answering and probe in lines
    )


def _why_lost(agent: Program[Report]) -> str:
    if agent.no_python:
        return NO_PYTHON
    return "the program on it ended early" if agent.ended else "the program on it did not answer in time"


def _probes(
    target: Report, address: str, listens: tuple[Listen, ...], segments: bool
) -> Iterator[tuple[Port, str]]:
    """The ports of a host to probe, and the kind of answer that each gives."""
    for want in listens:
        port = want.port
        owner = target.taken.get((port, address))
        if want.address or not want.reached:
            continue
        if (port, address) in target.listening:
            yield port, BULK if segments and port.protocol == "tcp" else ECHO
        elif owner and owner.process in want.owners:
            if port.protocol == "tcp":
                yield port, CONNECT
            elif want.ping:
                yield port, GOSSIP
