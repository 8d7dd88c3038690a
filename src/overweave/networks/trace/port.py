"""Whether a program listens at a port of a container, and whether a packet for that port arrives."""

from __future__ import annotations

import re
from contextlib import closing
from dataclasses import replace

from overweave.core.command import query_script
from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import one_line
from overweave.overlay.agent_stages import BYE, READY, StagedReport, reaches
from overweave.overlay.session import Session
from overweave.overlay.syn_probes import CLOSED, OPEN, Netns, Request, send_probes
from overweave.remote.agent import Program
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.parsing import number

TCP, UDP = "tcp", "udp"
DOCKER_DNS = "127.0.0.11"
"""The engine listens there in each container, at ports of its choice."""
EVERY_ADDRESS = ("0.0.0.0", "*", "::")  # noqa: S104
SECONDS = 10
_SOCKETS = 'nsenter --net="$1" ss -ln "--$2" | head -n 1000'


@frozen
class Port:
    number: int
    protocol: str = TCP

    def __str__(self) -> str:
        return f"{self.protocol.upper()} {self.number}"


@frozen
class PortCheck:
    """A probe of ``port`` at ``address``.

    - ``bound`` are the addresses at which sockets of the target have this port, and ``other_ports`` its
      other ports of this protocol.
    - ``arrives``: the packet passed the target's own firewall. None if it could not be watched.
    - ``answer`` is that of the target's kernel: `OPEN` (only TCP has one), `CLOSED`, or "" for none.
    - ``problem`` says why nothing was sent.
    """

    port: Port
    address: str
    bound: tuple[str, ...] = ()
    other_ports: tuple[int, ...] = ()
    arrives: bool | None = None
    answer: str = ""
    problem: str = ""

    @property
    def listens(self) -> bool:
        """Whether a socket takes packets for ``address``. `ss` shows one for IPv6 alone as [::]."""
        return self.answer == OPEN or not {self.address, *EVERY_ADDRESS}.isdisjoint(self.bound)

    @property
    def ok(self) -> bool:
        if self.port.protocol == TCP:
            return self.answer == OPEN
        return self.listens and bool(self.arrives) and self.answer != CLOSED


def parse_port(text: str) -> Port:
    """Raises `UsageError`."""
    match = re.fullmatch(r"([0-9]{1,5})(?:/(tcp|udp))?", text.strip().lower())
    if not match or not 0 < int(match[1]) < 1 << 16:
        raise UsageError(
            f"--port {one_line(text, 60)}: this is no port",
            hint="give a number from 1 to 65535, as in 5432 for TCP, or 53/udp",
        )
    return Port(int(match[1]), match[2] or TCP)


def check_port(
    session: Session, source: ContainerFact, target: ContainerFact, network_id: str, port: Port
) -> PortCheck:
    """Send a SYN whose connection is never completed, or empty datagrams, over a network of both."""
    own, far = source.endpoint(network_id), target.endpoint(network_id)
    assert own is not None
    assert far is not None
    session.progress("", f"trying {port}")
    check = ask_sockets(session, target, PortCheck(port, far.address))
    here, there = Netns(source.host, source.sandbox), Netns(target.host, target.sandbox)
    if port.protocol == UDP:
        return send_datagrams(session, check, here, there, own.address)
    done = send_probes(session, {here: Request(probes={(far.address, port.number): 1})}, {there: target.name})
    if problem := done.by_spot[here].problem:
        return replace(check, problem=problem)
    (probe,) = done.by_spot[here].probes[far.address, port.number]
    arrives = bool(probe.task or probe.answer == OPEN) if done.watched else None
    return replace(check, arrives=arrives, answer=probe.answer)


def ask_sockets(session: Session, target: ContainerFact, check: PortCheck) -> PortCheck:
    """Add where the container listens."""
    (sockets,) = session.hosts[target.host].ask(query_script(_SOCKETS, target.sandbox, check.port.protocol))
    return with_sockets(check, sockets.stdout)


def with_sockets(check: PortCheck, table: str) -> PortCheck:
    """Read the output of `ss -ln` for one protocol."""
    ports: dict[int, list[str]] = {}
    for columns in map(str.split, table.splitlines()):
        at, _, port = "".join(columns[3:4]).rpartition(":")
        at = re.sub(r"^\[?::ffff:([0-9.]+)\]?$", r"\1", at.partition("%")[0])
        if (known := number(port)) and at != DOCKER_DNS:
            ports.setdefault(known, []).append(one_line(at, 50))
    bound = tuple(dict.fromkeys(ports.pop(check.port.number, ())))
    return replace(check, bound=bound, other_ports=tuple(sorted(ports)))


def send_datagrams(session: Session, check: PortCheck, here: Netns, there: Netns, source: str) -> PortCheck:
    def start(spot: Netns, role: str, peer: str) -> closing[Program[StagedReport]]:
        host, arguments = session.hosts[spot.host], (role, peer, check.port.number)
        return closing(
            Program(
                host, "udp_probe", UDP, arguments, StagedReport(), seconds=3 * SECONDS, namespace=spot.path
            )
        )

    clock, cancel = session.clock, session.cancel
    with start(there, "watch", source) as watcher:
        watching = reaches(watcher, READY, SECONDS, clock, cancel)
        with start(here, "send", check.address) as sender:
            if not reaches(sender, BYE, SECONDS, clock, cancel):
                return replace(check, problem=f"that needs Python on {here.host}, and a running container")
        arrives = reaches(watcher, "arrived", 1.0, clock, cancel) if watching else None
    return replace(check, arrives=arrives, answer=CLOSED if "refused" in sender.report.stages else "")
