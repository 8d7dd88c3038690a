"""Runs the checks of any number of networks with one `agent.probe.proof` on each host."""

from __future__ import annotations

import math
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import field

from overweave.checks.probing.agent_stages import BYE, READY
from overweave.checks.probing.verdict import Verdict
from overweave.core.frozen import frozen
from overweave.core.parallel import (
    MAX_PARALLEL_PAIRS,
    CancelFlag,
    compute_probe_concurrency,
    count_probe_rounds,
    run_parallel,
)
from overweave.core.protocols import Clock, Reader
from overweave.remote.agent import AgentProgram

from .agents import HEAVY_STAGE, LIGHT_STAGE, AgentReport, AgentResults, DirectedPair, ProbeEndpoint

MAX_OUTPUT_BYTES = 4 << 20
"""Bytes that are read from one host: 1000 peers need a tenth of it."""
READY_SECONDS, LIGHT_SECONDS, HEAVY_SECONDS, BYE_SECONDS = 15.0, 10.0, 90.0, 5.0
"""How long the stages may take; the timeout is added for light and heavy checks."""
MAX_PARALLEL_JOBS = 12
"""Each job is a process of a few megabytes on each host."""


@frozen
class CheckJob:
    """The checks of one network, with IPv4 or with IPv6.

    - ``wanted``: the checks of each (source, target) pair of hosts.
    - ``mtu``: the containers' MTU.
    - ``avoid``: the addresses that must be unreachable, by name.
    """

    endpoints: Mapping[str, ProbeEndpoint]
    wanted: Mapping[DirectedPair, tuple[str, ...]]
    mtu: int
    avoid: Mapping[str, str] = field(default_factory=dict)


class _RunningJob:
    """A job's reports, and the hosts that have dropped out of it. The program itself runs job 0."""

    def __init__(self, index: int, job: CheckJob) -> None:
        self.index, self.job = index, job
        self.numbers = {name: number for number, name in enumerate(job.endpoints)}
        self.reports = {name: AgentReport() for name in job.endpoints}
        self.lost: dict[str, str] = {}

    def list_commands(self, host: str, stage: str) -> list[str]:
        """Return the lines after which a host's program reaches a stage."""
        job, own = self.job, self.job.endpoints[host]
        if stage == READY:
            return (
                [f"fork {self.index} {own.pid} {self.numbers[host]} {own.address} {job.mtu}"]
                if self.index
                else []
            )
        lines = (
            self._list_light_commands(host) if stage == LIGHT_STAGE else ["end" if stage == BYE else "heavy"]
        )
        return [f"job {self.index} {line}" for line in lines] if self.index else lines

    def _list_light_commands(self, host: str) -> list[str]:
        peers = (
            (self.numbers[other], endpoint.address, endpoint.name, *self.reports[other].ports, *checks)
            for other, endpoint in self.job.endpoints.items()
            if other not in self.lost and (checks := self.job.wanted.get((host, other)))
        )
        avoided = (f"avoid {number} {address}" for number, address in enumerate(self.job.avoid.values()))
        return [*(f"peer {' '.join(map(str, peer))}" for peer in peers), *avoided, "light"]

    def collect_results(self, no_python: frozenset[str]) -> AgentResults:
        return AgentResults(
            {
                pair: {c: v for c in checks if (v := self._judge_check(*pair, c))}
                for pair, checks in self.job.wanted.items()
            },
            {name: why for name, why in self.lost.items() if name not in no_python},
            no_python,
            {
                name: tuple(
                    target for n, target in enumerate(self.job.avoid) if ("reached", n) in report.results
                )
                for name, report in self.reports.items()
            },
        )

    def _judge_check(self, source: str, target: str, check: str) -> Verdict | None:
        if check == "udp":
            return _judge_udp_delivery(self.reports[source], self.reports[target], self.numbers[source])
        address = self.job.endpoints[target].address
        return self.reports[source].get_verdict(
            check, self.numbers[target], address=address, mtu=self.job.mtu
        )


def run_checks(
    readers: Mapping[str, Reader],
    jobs: Sequence[CheckJob],
    *,
    timeout: float,
    clock: Clock,
    cancel: CancelFlag,
) -> list[AgentResults]:
    """Run jobs that have the same hosts, and return the results of each. A check waits ``timeout`` seconds.

    Hosts that can't take part are listed in the results. Raises `Interrupted` if cancelled.
    """
    token, hosts = secrets.token_hex(8), list(jobs[0].endpoints)
    first, *further = running = [_RunningJob(*entry) for entry in enumerate(jobs)]
    programs: dict[str, AgentProgram[AgentReport]] = {}

    def start_agent(host: str) -> AgentProgram[AgentReport]:
        endpoint, report = first.job.endpoints[host], first.reports[host]
        report.forked = {str(job.index): job.reports[host] for job in further}
        return AgentProgram(
            readers[host],
            "proof",
            token,
            (first.numbers[host], endpoint.address, first.job.mtu, timeout),
            report,
            seconds=compute_agent_lifetime(timeout, len(hosts), len(jobs)),
            limit=MAX_OUTPUT_BYTES * len(jobs),
            namespace=f"/proc/{endpoint.pid}/ns/net",
        )

    def run_stage(group: Sequence[_RunningJob], stage: str, seconds: float) -> None:
        """Take these jobs to a stage. A host that does not get there in time drops out of the job."""

        def run_stage_on_host(host: str) -> None:
            program = programs[host] = programs.get(host) or start_agent(host)
            reports = {job: job.reports[host] for job in group if host not in job.lost}
            if lines := [line for job in reports for line in job.list_commands(host, stage)]:
                program.send_lines(lines)
            program.listen(
                lambda _: all(stage in r.stages or r.failed for r in reports.values()), seconds, clock, cancel
            )
            for job, report in reports.items():
                if stage not in report.stages:
                    job.lost[host] = _describe_agent_failure(report, has_ended=program.ended)

        names = [host for host in hosts if any(host not in job.lost for job in group)]
        outcome = run_parallel(
            names, run_stage_on_host, cancel=cancel, width=compute_probe_concurrency(len(names))
        )
        for job in running[group[0].index :]:
            job.lost = {host: error.message for host, error in outcome.errors.items()} | job.lost

    width = _count_parallel_jobs(len(hosts))
    try:
        for group in (running[start : start + width] for start in range(0, len(jobs), width)):
            run_stage(group, READY, READY_SECONDS)
            run_stage(group, LIGHT_STAGE, LIGHT_SECONDS + timeout)
            if any("tcp" in checks for job in group for checks in job.job.wanted.values()):
                run_stage(group, HEAVY_STAGE, HEAVY_SECONDS + timeout)
            # Until all are done, each one has to answer the others.
            run_stage(group, BYE, BYE_SECONDS)
            for program in programs.values() if group[-1].index else ():
                program.send_lines(f"close {job.index}" for job in group if job.index)
    finally:
        for program in programs.values():
            program.close()
    no_python = frozenset(name for name, program in programs.items() if program.no_python)
    return [job.collect_results(no_python) for job in running]


def _count_parallel_jobs(host_count: int) -> int:
    return max(1, min(MAX_PARALLEL_JOBS, MAX_PARALLEL_PAIRS // max(host_count, 1) ** 2))


def compute_agent_lifetime(timeout: float, host_count: int, job_count: int = 1) -> int:
    """Return the seconds after which an agent exits by itself, in case the connection is lost."""
    seconds_per_turn = math.ceil(READY_SECONDS + LIGHT_SECONDS + HEAVY_SECONDS + BYE_SECONDS + 2 * timeout)
    groups = math.ceil(job_count / _count_parallel_jobs(host_count))
    return groups * count_probe_rounds(host_count) * seconds_per_turn + 30


def _judge_udp_delivery(sender: AgentReport, receiver: AgentReport, sender_number: int) -> Verdict | None:
    """Judge whether the receiver saw any of the sender's UDP datagrams. Return None if either agent stopped
    too early."""
    if LIGHT_STAGE not in sender.stages or BYE not in receiver.stages:
        return None
    count = int(receiver.results.get(("came", sender_number), 0))
    return Verdict(count > 0, f"{count or 'none'} of 3 datagrams arrived")


def _describe_agent_failure(report: AgentReport, *, has_ended: bool) -> str:
    if report.failed:
        return f"the checks can't be made: {report.failed}"
    return "its checks ended early" if has_ended else "its checks did not end in time"
