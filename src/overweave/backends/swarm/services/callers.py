"""What calls the temporary services from each host's anchor: the agent, which also answers for the host's
replicas; or busybox, if a host has no Python."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from overweave.agent.probe.replicas import ANSWER_SECONDS, PORT
from overweave.checks.probing.agent_stages import BYE, READY, StagedReport, wait_for_stage
from overweave.checks.proof.busybox import DOCKER_EXEC_SCRIPT
from overweave.checks.proof.probes import PROBE_LIFETIME_SECONDS, run_probe_containers
from overweave.core.command import change_script
from overweave.core.errors import OverweaveError
from overweave.core.render import read_bundled_script
from overweave.fleet.session import Session
from overweave.remote.agent import AgentProgram
from overweave.remote.facts.docker import containers

STAGE_TIMEOUT_SECONDS = 60
CLIENT_SCRIPT = read_bundled_script("backends/swarm/services/service-checks.sh")
ServiceCaller = Callable[[str, Mapping[str, int]], list[str]]
"""A function that calls services from a host. It takes the host and, by service name, how often to connect to
each of the service's addresses. It returns a line for each connection: NAME ADDRESS ANSWER."""


@dataclass
class _CallerReport(StagedReport):
    """The replies that one host's test program got from the test services, one line for each connection."""

    lines: list[str] = field(default_factory=list)

    def read_result(self, words: list[str]) -> None:
        """Keep a service's reply, from one split line of the test program's output."""
        if words[0] == "answer":
            self.lines.append(" ".join(words[1:]))


@contextlib.contextmanager
def run_agent_callers(
    session: Session, nodes: Mapping[str, str], anchors: Mapping[str, str], replicas: Mapping[str, list[str]]
) -> Iterator[ServiceCaller]:
    """Start a test program on each host, and yield a function that makes it connect to swarm services.

    The program connects from the network namespace of the host's container in ``anchors``. Until the block
    ends, it also acts as the server in the namespaces of the host's containers in ``replicas``. ``nodes``
    maps node ids to hosts. Raises `OverweaveError` if a program fails or times out.
    """
    token = secrets.token_hex(8)
    programs: dict[str, AgentProgram[_CallerReport]] = {}

    def await_stage(host: str, stage: str) -> None:
        """Wait until a host's test program reports the state ``stage``; raise if it fails or times out."""
        if not wait_for_stage(programs[host], stage, STAGE_TIMEOUT_SECONDS, session.clock, session.cancel):
            why = programs[host].report.failed or "they broke off, as when a container ends"
            raise OverweaveError(
                f"the checks can't be made: {why}", host=host, hint="run the same command again"
            )

    def start_agent(node: str) -> None:
        """Start the test program on the host with this node id, and wait until it is ready."""
        host = nodes[node]
        reader = session.hosts[host]
        names = (anchors[host], *replicas[host])
        anchor, *replica_namespaces = (
            f"/proc/{containers.inspect_container(reader.engine, host, n).pid}/ns/net" for n in names
        )
        arguments = (node, len(nodes), *replica_namespaces)
        programs[host] = AgentProgram(
            reader,
            "replicas",
            token,
            arguments,
            _CallerReport(),
            seconds=PROBE_LIFETIME_SECONDS,
            namespace=anchor,
        )
        await_stage(host, READY)

    def call_services(host: str, services: Mapping[str, int]) -> list[str]:
        """Connect from a host to each named service the given number of times, and return a line for each
        connection."""
        programs[host].send_lines([*(f"call {name} {times}" for name, times in services.items()), "go"])
        await_stage(host, BYE)
        return programs[host].report.lines

    try:
        session.each(nodes, start_agent).all()
        yield call_services
    finally:
        for program in programs.values():
            program.close()


@contextlib.contextmanager
def run_busybox_callers(session: Session, anchors: Mapping[str, str]) -> Iterator[ServiceCaller]:
    """Run a busybox container on the overlay on each host, and yield a function that calls services from
    there.

    ``anchors`` names, by host, the container whose network namespace it shares.
    """
    writers = {host: session.hosts[host] for host in anchors}
    modes = {host: f"container:{name}" for host, name in anchors.items()}
    images = dict.fromkeys(anchors, session.fleet.images.busybox)

    def call_services(host: str, services: Mapping[str, int]) -> list[str]:
        """Connect from a host to each named service the given number of times, and return a line for each
        connection."""
        arguments = (
            PORT,
            ANSWER_SECONDS,
            len(anchors),
            *(word for service in services.items() for word in service),
        )
        result = writers[host].do(
            change_script(f"{DOCKER_EXEC_SCRIPT} || :", names[host], CLIENT_SCRIPT, *map(str, arguments))
        )
        return result.stdout.splitlines()

    with run_probe_containers(writers, modes, images=images, cancel=session.cancel) as names:
        yield call_services
