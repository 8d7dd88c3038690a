"""Whether a program listens at a port of a container, and whether a packet for that port arrives."""

from __future__ import annotations

import re
from contextlib import closing
from dataclasses import replace

from overweave.agent.model.docker_insides import RESOLVER_ADDRESS
from overweave.agent.probe.syn import CLOSED, OPEN
from overweave.checks.probing.agent_stages import BYE, READY, StagedReport, wait_for_stage
from overweave.checks.probing.syn_probes import Netns, SynRequest, send_probes
from overweave.core.command import query_script
from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.agent import AgentProgram
from overweave.remote.facts.base.parsing import parse_uint
from overweave.remote.facts.docker.containers import ContainerFact

TCP, UDP = "tcp", "udp"
WILDCARD_ADDRESSES = ("0.0.0.0", "*", "::")  # noqa: S104
PROBE_TIMEOUT_SECONDS = 10
_LIST_SOCKETS_SCRIPT = 'nsenter --net="$1" ss -ln "--$2" | head -n 1000'


@frozen
class Port:
    """A TCP or UDP port to probe."""

    number: int
    protocol: str = TCP

    def __str__(self) -> str:
        return f"{self.protocol.upper()} {self.number}"


@frozen
class PortCheck:
    """The result of probing a container's ``port`` at ``address``.

    - ``bound``: the addresses at which the container listens on this port.
    - ``other_ports``: the other ports of this protocol on which it listens.
    - ``arrives``: whether the packet passed the container's own firewall; None if that could not be
      observed.
    - ``answer``: the kernel's reply: `OPEN` (TCP only), `CLOSED`, or "" for none.
    - ``problem``: the reason if no probe was sent.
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
        """Whether the container listens on the port at the probed address, or at a wildcard. IPv6-only
        sockets, which `ss` shows as [::], don't count."""
        return self.answer == OPEN or not {self.address, *WILDCARD_ADDRESSES}.isdisjoint(self.bound)

    @property
    def ok(self) -> bool:
        """Whether the port is reachable: a TCP port answered as open, or a UDP datagram arrived at a
        listening socket."""
        if self.port.protocol == TCP:
            return self.answer == OPEN
        return self.listens and bool(self.arrives) and self.answer != CLOSED


def parse_port(text: str) -> Port:
    """Parse a port such as 5432 or 53/udp. Raises `UsageError` for any other text."""
    match = re.fullmatch(r"([0-9]{1,5})(?:/(tcp|udp))?", text.strip().lower())
    if not match or not 0 < int(match[1]) < 1 << 16:
        raise UsageError(
            f"--port {to_safe_line(text, 60)}: this is no port",
            hint="give a number from 1 to 65535, as in 5432 for TCP, or 53/udp",
        )
    return Port(int(match[1]), match[2] or TCP)


def check_port(
    session: Session,
    source: ContainerFact,
    target: ContainerFact,
    network_id: str,
    port: Port,
    called: str = "",
) -> PortCheck:
    """Probe a port of the target from the source over a shared network, with a SYN whose connection is never
    completed, or with empty datagrams. They go to the address ``called``, or else to the target's own."""
    source_endpoint, target_endpoint = source.endpoint(network_id), target.endpoint(network_id)
    assert source_endpoint is not None
    assert target_endpoint is not None
    session.progress("", f"trying {port}")
    check = gather_listening_sockets(session, target, PortCheck(port, target_endpoint.address))
    source_netns, target_netns = Netns(source.host, source.sandbox), Netns(target.host, target.sandbox)
    called = called or target_endpoint.address
    if port.protocol == UDP:
        return probe_udp_port(session, check, source_netns, target_netns, source_endpoint.address, called)
    results = send_probes(
        session,
        {source_netns: SynRequest(probes={(called, port.number): 1})},
        {target_netns: target.name},
    )
    if problem := results.by_spot[source_netns].problem:
        return replace(check, problem=problem)
    (probe,) = results.by_spot[source_netns].probes[called, port.number]
    arrives = bool(probe.task or probe.answer == OPEN) if results.watched else None
    return replace(check, arrives=arrives, answer=probe.answer)


def gather_listening_sockets(session: Session, target: ContainerFact, check: PortCheck) -> PortCheck:
    """Return the check with the addresses and ports on which the container listens."""
    (sockets,) = session.hosts[target.host].ask(
        query_script(_LIST_SOCKETS_SCRIPT, target.sandbox, check.port.protocol)
    )
    return parse_listening_sockets(check, sockets.stdout)


def parse_listening_sockets(check: PortCheck, table: str) -> PortCheck:
    """Return the check with the sockets in ``table``, the output of `ss -ln` for one protocol."""
    ports: dict[int, list[str]] = {}
    for columns in map(str.split, table.splitlines()):
        address, _, port = "".join(columns[3:4]).rpartition(":")
        address = re.sub(r"^\[?::ffff:([0-9.]+)\]?$", r"\1", address.partition("%")[0])
        # The engine's DNS listens in each container, on ports of its choice.
        if (port_number := parse_uint(port)) and address != RESOLVER_ADDRESS:
            ports.setdefault(port_number, []).append(to_safe_line(address, 50))
    bound = tuple(dict.fromkeys(ports.pop(check.port.number, ())))
    return replace(check, bound=bound, other_ports=tuple(sorted(ports)))


def probe_udp_port(
    session: Session,
    check: PortCheck,
    source_netns: Netns,
    target_netns: Netns,
    source_address: str,
    called: str = "",
) -> PortCheck:
    """Send datagrams from one container's namespace while watching in the other's, and return ``check`` with
    whether they arrived or were refused."""

    def start_agent(netns: Netns, role: str, peer: str) -> closing[AgentProgram[StagedReport]]:
        """Start the UDP probe helper in a namespace, to "send" to the address ``peer`` or to "watch" for its
        datagrams."""
        host, arguments = session.hosts[netns.host], (role, peer, check.port.number)
        return closing(
            AgentProgram(
                host,
                "udp_probe",
                UDP,
                arguments,
                StagedReport(),
                seconds=3 * PROBE_TIMEOUT_SECONDS,
                namespace=netns.path,
            )
        )

    clock, cancel = session.clock, session.cancel
    with start_agent(target_netns, "watch", source_address) as watcher:
        watching = wait_for_stage(watcher, READY, PROBE_TIMEOUT_SECONDS, clock, cancel)
        with start_agent(source_netns, "send", called or check.address) as sender:
            if not wait_for_stage(sender, BYE, PROBE_TIMEOUT_SECONDS, clock, cancel):
                return replace(
                    check, problem=f"that needs Python on {source_netns.host}, and a running container"
                )
        arrives = wait_for_stage(watcher, "arrived", 1.0, clock, cancel) if watching else None
    return replace(check, arrives=arrives, answer=CLOSED if "refused" in sender.report.stages else "")
