"""Sends SYN probes to addresses, and sees in which container each arrives.

A SYN probe is the first packet of a TCP connection that is never completed. Kernels answer it, so it needs
nothing of an image, and the program at the port does not notice it.
"""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from overweave.agent.probe.syn import CLOSED, OPEN
from overweave.core.frozen import frozen
from overweave.core.parallel import run_parallel
from overweave.fleet.session import Session
from overweave.remote.agent import NO_PYTHON, AgentProgram
from overweave.remote.facts.base.parsing import normalize_ip, normalize_ipv4, parse_uint

from .agent_stages import BYE, READY, StagedReport, wait_for_stage

AGENT_TIMEOUT_SECONDS = 60
MAX_OUTPUT_BYTES = 1 << 23
"""Bytes that are read from one program."""
Target = tuple[str, int]
"""An address and a TCP port."""


@frozen
class Netns:
    """A network namespace: its path on a host, "" for the host's own."""

    host: str
    path: str = ""


@frozen
class SynRequest:
    """The names to resolve in one network namespace, and how many probes to send from it to each target."""

    names: tuple[str, ...] = ()
    probes: Mapping[Target, int] = field(default_factory=dict)


@frozen
class SynProbe:
    """The result of probing a port with one TCP SYN packet.

    - ``answer``: `OPEN` or `CLOSED`; empty if there was no answer.
    - ``source``: the address from which the packet was sent.
    - ``task``: the swarm task at which it arrived; empty if no task saw it.
    - ``seen_as``: the source address that it had on arrival.
    """

    answer: str = ""
    source: str = ""
    task: str = ""
    seen_as: str = ""


@frozen
class SynResponse:
    """The results of a `SynRequest` from one network namespace.

    - ``names``: the addresses to which each DNS name resolved.
    - ``probes``: the results of the TCP SYN probes, by target.
    - ``problem``: the reason if there are no results.
    """

    names: Mapping[str, frozenset[str]]
    probes: Mapping[Target, Sequence[SynProbe]]
    problem: str


@frozen
class SynResponses:
    """The DNS and TCP SYN probe results, by sending network namespace. ``watched`` names the Swarm tasks
    whose containers were monitored for arriving probes."""

    by_spot: Mapping[Netns, SynResponse]
    watched: frozenset[str]


@dataclass
class _SynAgentReport(StagedReport):
    """The parsed output of `agent.probe.syn_probe` or `agent.probe.syn_watch`."""

    watched: set[str] = field(default_factory=set)
    names: dict[str, frozenset[str]] = field(default_factory=dict)
    answers: dict[int | None, tuple[str, str]] = field(default_factory=dict)
    arrivals: dict[int | None, tuple[str, str]] = field(default_factory=dict)

    def read_result(self, words: list[str]) -> None:
        """Record one output line: a watched namespace, a resolved name, an answer to a SYN, or a SYN's
        arrival."""
        match words:
            case ["watching", path]:
                self.watched.add(path)
            case ["name", name, *addresses]:
                self.names[name] = frozenset(filter(normalize_ipv4, addresses))
            case ["answer", probe_id, answer, source] if answer in (OPEN, CLOSED):
                self.answers[parse_uint(probe_id)] = answer, normalize_ip(source)
            case ["saw", path, probe_id, source]:
                self.arrivals[parse_uint(probe_id)] = path, normalize_ip(source)


def send_probes(
    session: Session, requests: Mapping[Netns, SynRequest], tasks: Mapping[Netns, str]
) -> SynResponses:
    """Resolve names and send SYN probes from all requested namespaces at once, and watch for their arrival in
    ``tasks``.

    Raises `ConnectionProblem`.
    """
    token, first_id = secrets.token_hex(8), (1024 + secrets.randbelow(2048)) << 20
    count = itertools.count(first_id)
    probe_ids = {
        netns: {target: list(itertools.islice(count, times)) for target, times in request.probes.items()}
        for netns, request in requests.items()
    }
    watchers: dict[str, AgentProgram[_SynAgentReport]] = {}

    def start_watcher(host: str) -> None:
        """Start the program that watches for arriving SYNs in a host's Swarm task containers, and wait until
        it is ready."""
        arguments = (first_id, *(netns.path for netns in tasks if netns.host == host))
        watchers[host] = AgentProgram(
            session.hosts[host],
            "syn_watch",
            token,
            arguments,
            _SynAgentReport(),
            seconds=3 * AGENT_TIMEOUT_SECONDS,
            limit=MAX_OUTPUT_BYTES,
        )
        wait_for_stage(watchers[host], READY, AGENT_TIMEOUT_SECONDS, session.clock, session.cancel)

    def send_from_netns(netns: Netns) -> _SynAgentReport:
        """Resolve the requested names and send the SYN probes from one network namespace, and return the
        sender's report."""
        lines = [f"name {name}" for name in requests[netns].names]
        lines += [
            f"probe {n} {target} {port}" for (target, port), batch in probe_ids[netns].items() for n in batch
        ]
        host = session.hosts[netns.host]
        program = AgentProgram(
            host,
            "syn_probe",
            token,
            (),
            _SynAgentReport(),
            seconds=AGENT_TIMEOUT_SECONDS,
            limit=MAX_OUTPUT_BYTES,
            namespace=netns.path,
        )
        return _finish_agent(session, program, [*lines, "go"])

    try:
        run_parallel({netns.host for netns in tasks}, start_watcher, cancel=session.cancel).all()
        sender_reports = run_parallel(requests, send_from_netns, cancel=session.cancel).all()
        watcher_reports = run_parallel(
            watchers, lambda h: _finish_agent(session, watchers[h], ["end"]), cancel=session.cancel
        ).all()
    finally:
        for watcher in watchers.values():
            watcher.close()
    arrivals = {
        probe_id: (tasks.get(Netns(host, path), ""), source)
        for host, report in watcher_reports.items()
        for probe_id, (path, source) in report.arrivals.items()
    }

    def build_response(netns: Netns, report: _SynAgentReport) -> SynResponse:
        """Combine one namespace's DNS results and SYN answers with where each SYN was seen to arrive."""
        probes = {
            target: [SynProbe(*report.answers.get(n, ("", "")), *arrivals.get(n, ("", ""))) for n in batch]
            for target, batch in probe_ids[netns].items()
        }
        return SynResponse(report.names, probes, report.failed)

    return SynResponses(
        {netns: build_response(netns, report) for netns, report in sender_reports.items()},
        frozenset(
            t
            for task_netns, t in tasks.items()
            if task_netns.path in watcher_reports[task_netns.host].watched
            and not watcher_reports[task_netns.host].failed
        ),
    )


def _finish_agent(
    session: Session, program: AgentProgram[_SynAgentReport], lines: Sequence[str]
) -> _SynAgentReport:
    """Send an agent its last lines, wait for it to end, and return its report."""
    try:
        program.send_lines(lines)
        if (
            not wait_for_stage(program, BYE, AGENT_TIMEOUT_SECONDS, session.clock, session.cancel)
            and not program.report.failed
        ):
            broke_off = "the measurement broke off, as when its container ends: run it again"
            program.report.failed = f"{NO_PYTHON}: install python3" if program.no_python else broke_off
    finally:
        program.close()
    return program.report
