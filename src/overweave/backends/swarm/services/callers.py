"""What calls the temporary services from each host's anchor: the agent, which also answers for the host's
replicas; or busybox, if a host has no Python."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.agent.replicas import PORT, TIMEOUT
from overweave.core.command import change_script
from overweave.core.errors import OverweaveError
from overweave.core.render import script
from overweave.overlay.agent_stages import BYE, READY, StagedReport, reaches
from overweave.overlay.proof.busybox import EXEC
from overweave.overlay.proof.probes import LIFETIME, running_probes
from overweave.overlay.session import Session
from overweave.remote.agent import Program
from overweave.remote.facts import containers

SECONDS = 60
CLIENT = script("service-checks.sh")
Call = Callable[[str, Mapping[str, int]], list[str]]
"""Takes a host, and by the name of each service how often to connect to each of its addresses. Returns a line
for each connection: NAME ADDRESS ANSWER."""


@dataclass
class _Report(StagedReport):
    lines: list[str] = field(default_factory=list)

    def read_result(self, words: list[str]) -> None:
        if words[0] == "answer":
            self.lines.append(" ".join(words[1:]))


@contextlib.contextmanager
def agents(
    session: Session, nodes: Mapping[str, str], anchors: Mapping[str, str], replicas: Mapping[str, list[str]]
) -> Iterator[Call]:
    """``nodes``: hosts by the id of their node. ``anchors`` and ``replicas`` are containers, by host. The
    replicas answer for the length of the block. Raises if one can't."""
    token = secrets.token_hex(8)
    programs: dict[str, Program[_Report]] = {}

    def await_stage(host: str, stage: str) -> None:
        if not reaches(programs[host], stage, SECONDS, session.clock, session.cancel):
            why = programs[host].report.failed or "they broke off, as when a container ends"
            raise OverweaveError(
                f"the checks can't be made: {why}", host=host, hint="run the same command again"
            )

    def start(node: str) -> None:
        host = nodes[node]
        reader = session.hosts[host]
        names = (anchors[host], *replicas[host])
        anchor, *others = (f"/proc/{containers.inspect(reader.engine, host, n).pid}/ns/net" for n in names)
        arguments = (node, len(nodes), *others)
        programs[host] = Program(
            reader, "replicas", token, arguments, _Report(), seconds=LIFETIME, namespace=anchor
        )
        await_stage(host, READY)

    def call(host: str, services: Mapping[str, int]) -> list[str]:
        programs[host].tell([*(f"call {name} {times}" for name, times in services.items()), "go"])
        await_stage(host, BYE)
        return programs[host].report.lines

    try:
        session.each(nodes, start).all()
        yield call
    finally:
        for program in programs.values():
            program.close()


@contextlib.contextmanager
def busyboxes(session: Session, anchors: Mapping[str, str]) -> Iterator[Call]:
    """A busybox in the network namespace of each of the ``anchors``, which are by host."""
    writers = {host: session.hosts[host] for host in anchors}
    modes = {host: f"container:{name}" for host, name in anchors.items()}
    images = dict.fromkeys(anchors, session.fleet.images.busybox)

    def call(host: str, services: Mapping[str, int]) -> list[str]:
        words = (PORT, TIMEOUT, len(anchors), *(word for service in services.items() for word in service))
        done = writers[host].do(change_script(f"{EXEC} || :", names[host], CLIENT, *map(str, words)))
        return done.stdout.splitlines()

    with running_probes(writers, modes, images=images, cancel=session.cancel) as names:
        yield call
