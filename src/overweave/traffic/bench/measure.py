"""Runs a benchmark: programs in each host's own network and in the overlay measure one pair after another."""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from overweave.agent.tools.bench_traffic import STREAM
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import Clock, Progress, Reader
from overweave.remote.agent import NO_PYTHON, AgentProgram

from .answers import BenchAgentReport, CpuTicks
from .ends import BenchEnd
from .figures import (
    DATAGRAMS,
    MANY_STREAMS,
    MEASURES,
    ONE_STREAM,
    OVERLAY,
    PLANES,
    RATE_MEASURES,
    REQUESTS,
    UNDERLAY,
    Benchmark,
    CpuLoad,
    MeasuredPair,
    PlaneResults,
    RoundTripStats,
    Throughput,
    summarize_round_trips,
)
from .limits import find_speed_limits
from .schedule import Pair, limit_rounds, schedule_rounds

MAX_ROUNDS = 5
"""Rounds, unless all pairs are to be measured. Five cover all pairs of six hosts."""
READY_SECONDS = 6.0
OVERDUE_SECONDS = 10.0
"""Seconds after a measurement should have ended until we give up its programs."""
ANSWER_SECONDS = 3.0
MAX_OUTPUT_BYTES = 32 << 20
"""The most that is read from one host: a round of one pair takes a few thousand."""


@frozen
class BenchOptions:
    """The options of a benchmark.

    - ``seconds``: the duration of each measurement.
    - ``streams``: the number of TCP streams in each measurement of parallel streams.
    - ``port``: the port to use on the underlay (the hosts' own network); 0 for any free one.
    - ``all_pairs``: whether to measure every pair of hosts, even in a large fleet.
    """

    seconds: float = 1.0
    streams: int = 4
    port: int = 0
    all_pairs: bool = False


class _NoResult(Exception):
    """A measurement failed; the message says why."""


def run_benchmark(
    readers: Mapping[str, Reader],
    ends: Mapping[str, BenchEnd],
    network: str,
    wanted: BenchOptions,
    *,
    clock: Clock,
    cancel: CancelFlag,
    progress: Progress,
) -> Benchmark:
    """Measure throughput and latency between pairs of the hosts in ``ends``, on their own network and on the
    overlay.

    The pairs come in the order of `schedule.schedule_rounds`. A pair that can't be measured raises nothing:
    its results say why. Raises `Refused` if ``wanted.port`` is taken.
    """
    started = clock.monotonic()
    all_rounds = schedule_rounds(tuple(ends))
    kept, left_out = limit_rounds(all_rounds, len(all_rounds) if wanted.all_pairs else MAX_ROUNDS)

    def announce_round(number: int, pairs: Sequence[Pair]) -> None:
        """Tell the user which host pairs are measured next, and about how long that takes."""
        shown = ", ".join(" -> ".join(pair) for pair in pairs[:3]) + (", …" if len(pairs) > 3 else "")
        seconds = len(MEASURES) * len(PLANES) * wanted.seconds
        progress("", f"round {number} of {len(kept)}, about {seconds:.0f} s: {shown}")

    progress("", f"starting the benchmark of {network} on {len(ends)} hosts")
    measured = _BenchRunner(readers, ends, wanted, clock, cancel).run(kept, announce_round)
    devices = {name: end.device for name, end in ends.items()}
    return Benchmark(
        network=network,
        hosts=tuple(ends),
        pairs=tuple(measured),
        devices=devices,
        seconds=wanted.seconds,
        streams=wanted.streams,
        left_out=tuple(left_out),
        took=clock.monotonic() - started,
        limits=find_speed_limits(measured, devices),
    )


def measure_overlay_rates(
    readers: Mapping[str, Reader],
    ends: Mapping[str, BenchEnd],
    chosen_rounds: Sequence[Sequence[Pair]],
    options: BenchOptions,
    clock: Clock,
    cancel: CancelFlag,
) -> list[MeasuredPair]:
    """Measure only the overlay's TCP throughput and request rate. Each of the ``chosen_rounds`` lists host
    pairs that are measured at the same time."""
    used = {name: ends[name] for pairs in chosen_rounds for pair in pairs for name in pair}
    return _BenchRunner(readers, used, options, clock, cancel, (OVERLAY,), RATE_MEASURES).run(chosen_rounds)


@dataclass
class _BenchRunner:
    """Starts the benchmark programs on the hosts, and has them measure throughput and latency between pairs
    of hosts."""

    readers: Mapping[str, Reader]
    ends: Mapping[str, BenchEnd]
    wanted: BenchOptions
    clock: Clock
    cancel: CancelFlag
    planes: Sequence[str] = PLANES
    measures: Sequence[str] = MEASURES

    def __post_init__(self) -> None:
        self._token = secrets.token_hex(8)
        self._numbers = itertools.count(1)
        self._agents: dict[tuple[str, str], AgentProgram[BenchAgentReport]] = {}

    def run(
        self, chosen: Sequence[Sequence[Pair]], announce: Callable[[int, Sequence[Pair]], None] | None = None
    ) -> list[MeasuredPair]:
        """Measure the ``chosen`` rounds in order, with each round's host pairs at the same time. ``announce``
        is called before each round."""
        # Seconds after which a program ends by itself, should the connection be lost.
        lifetime_seconds = int(
            len(chosen) * len(MEASURES) * len(PLANES) * (self.wanted.seconds + OVERDUE_SECONDS) + 60
        )
        measured: list[MeasuredPair] = []
        try:
            run_parallel(
                self.ends, lambda name: self._start_agents(name, lifetime_seconds), cancel=self.cancel
            ).all()
            for number, pairs in enumerate(chosen, 1):
                if announce:
                    announce(number, pairs)
                measured += run_parallel(pairs, self._measure_pair, cancel=self.cancel).all().values()
        finally:
            for agent in self._agents.values():
                agent.close()
        return measured

    def _start_agents(self, name: str, lifetime_seconds: int) -> None:
        """Start a benchmark program on host ``name`` for each measured network (underlay, overlay). They end
        by themselves after ``lifetime_seconds``."""
        end = self.ends[name]
        for plane in self.planes:
            address, port = (end.outer, self.wanted.port) if plane == UNDERLAY else (end.inner, 0)
            self._agents[plane, name] = agent = AgentProgram(
                self.readers[name],
                "bench",
                self._token,
                (address, port),
                BenchAgentReport(),
                seconds=lifetime_seconds,
                limit=MAX_OUTPUT_BYTES,
                namespace=f"/proc/{end.pid}/ns/net" if plane == OVERLAY else "",
            )
            self._wait_for_agent(agent, lambda answers: bool(answers.port or answers.failed), READY_SECONDS)
            if port and (errno := agent.report.failed.get(0)):
                raise Refused(
                    f"port {port} can't be used for the measurement ({errno})",
                    host=name,
                    hint="name another one with --port, or leave --port out to use any free port",
                )

    def _measure_pair(self, pair: Pair) -> MeasuredPair:
        """Run all throughput and latency measurements from one host to another, noting the reason for each
        that fails."""
        flows: dict[str, dict[str, Throughput]] = {plane: {} for plane in PLANES}
        round_trips: dict[str, dict[str, RoundTripStats]] = {plane: {} for plane in PLANES}
        missing: dict[str, dict[str, str]] = {plane: {} for plane in PLANES}
        for name, plane in itertools.product(self.measures, self.planes):
            try:
                for host in pair:
                    self._check_agent_alive(plane, host)
                # Don't wait again for a port that lets nothing through.
                if ONE_STREAM in missing[plane] and name in (MANY_STREAMS, REQUESTS):
                    raise _NoResult(missing[plane][ONE_STREAM])
                if name in (ONE_STREAM, MANY_STREAMS):
                    flows[plane][name] = self._measure_throughput(
                        plane, *pair, self.wanted.streams if name == MANY_STREAMS else 1
                    )
                else:
                    round_trips[plane][name] = self._measure_round_trips(plane, name, *pair)
            except _NoResult as e:
                missing[plane][name] = str(e)
        return MeasuredPair(*pair, {p: PlaneResults(flows[p], round_trips[p], missing[p]) for p in PLANES})

    def _wait_for_agent(
        self, agent: AgentProgram[BenchAgentReport], until: Callable[[BenchAgentReport], bool], seconds: float
    ) -> bool:
        """Read a benchmark program's output until its report satisfies ``until``, and return whether it did
        within ``seconds``."""
        return agent.listen(until, seconds, self.clock, self.cancel)

    def _measure_throughput(self, plane: str, source: str, target: str, streams: int) -> Throughput:
        """Measure the total rate of parallel TCP ``streams``, and both hosts' CPU load. ``plane`` is
        "underlay" or "overlay"."""
        before = {name: self._read_cpu_ticks(plane, name) for name in (source, target)}
        number = self._run_measurement(plane, STREAM, source, target, streams)
        receiver = self._agents[plane, target]
        if not self._wait_for_agent(
            receiver, lambda answers: len(answers.received.get(number, ())) >= streams, ANSWER_SECONDS
        ):
            raise _NoResult(f"{target} does not report what arrived")
        after = {name: self._read_cpu_ticks(plane, name) for name in (source, target)}
        bits = sum(8e6 * size / us for size, us in receiver.report.received[number].values() if us)
        if not bits:
            raise _NoResult("the connection opens, but no data arrives: full-size packets may get lost (MTU)")
        busy = {name: share for name in before if (share := compute_cpu_load(before[name], after[name]))}
        return Throughput(bits, busy)

    def _measure_round_trips(self, plane: str, kind: str, source: str, target: str) -> RoundTripStats:
        """Measure latency with TCP requests or UDP datagrams, as ``kind`` says. ``plane`` is "underlay" or
        "overlay"."""
        number = self._run_measurement(plane, kind, source, target)
        answers = self._agents[plane, source].report
        lost, micros = answers.rates.get(number, (0, 0))
        try:
            return summarize_round_trips(answers.trips.get(number, {}), lost=lost, seconds=micros / 1e6)
        except ValueError as e:
            raise _NoResult(f"{source} reports {e}") from e

    def _run_measurement(self, plane: str, kind: str, source: str, target: str, streams: int = 1) -> int:
        """Have the source host run one measurement on the underlay or overlay (``plane``), wait for it, and
        return the number under which its results are reported."""
        number, sender = next(self._numbers), self._agents[plane, source]
        end, port = self.ends[target], self._agents[plane, target].report.port
        address = end.inner if plane == OVERLAY else end.outer
        words = (kind, number, address, port, f"{self.wanted.seconds:g}", streams)
        sender.send_lines([" ".join(map(str, words))])
        ended = self._wait_for_agent(
            sender, lambda answers: number in answers.done, self.wanted.seconds + OVERDUE_SECONDS
        )
        protocol = "UDP" if kind == DATAGRAMS else "TCP"
        if errno := sender.report.failed.get(number):
            raise _NoResult(f"{protocol} port {port} of {target} ({address}): {errno}")
        if not ended:
            raise _NoResult(f"{source} does not finish")
        return number

    def _check_agent_alive(self, plane: str, name: str) -> None:
        """Raise `_NoResult` unless the host's benchmark program for the underlay or overlay (``plane``) is
        running."""
        agent = self._agents[plane, name]
        if agent.no_python:
            raise _NoResult(f"{name}: {NO_PYTHON}")
        if agent.ended or not agent.report.port:
            raise _NoResult(f"the program on {name} ended early")

    def _read_cpu_ticks(self, plane: str, name: str) -> CpuTicks:
        """Ask a host's benchmark program for the busy and total CPU time so far. The result is empty if it
        does not answer."""
        number, agent = next(self._numbers), self._agents[plane, name]
        agent.send_lines([f"cpu {number}"])
        self._wait_for_agent(agent, lambda answers: number in answers.cpu, ANSWER_SECONDS)
        return agent.report.cpu.get(number, ())


def compute_cpu_load(before: CpuTicks, after: CpuTicks) -> CpuLoad | None:
    """Return the processor load between two readings, or None if no time has passed or the host did not
    report."""
    shares = [
        min(1.0, max(0.0, (busy - busy_then) / (up - up_then)))
        for (busy_then, up_then), (busy, up) in zip(before, after, strict=False)
        if up > up_then
    ]
    return CpuLoad(shares[0], max(shares[1:]), len(shares) - 1) if len(shares) > 1 else None
