"""Runs a benchmark: programs in each host's own network and in the overlay measure one pair after another."""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from overweave.agent.bench_traffic import STREAM
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Clock, Progress, Reader
from overweave.remote.agent import NO_PYTHON, Program

from .answers import Answers, Ticks
from .ends import End
from .figures import (
    DATAGRAMS,
    MANY,
    MEASURES,
    ONE,
    OVERLAY,
    PLANES,
    RATES,
    REQUESTS,
    UNDERLAY,
    Benchmark,
    Busy,
    Flow,
    Measured,
    Plane,
    Trips,
    trips,
)
from .limits import limits
from .schedule import Pair, cut, rounds

ROUNDS = 5
"""Rounds, unless all pairs are to be measured. Five cover all pairs of six hosts."""
READY_SECONDS = 6.0
LATE = 10.0
"""Seconds after a measurement should have ended until we give up its programs."""
ANSWER_SECONDS = 3.0
OUTPUT_BYTES = 32 << 20
"""The most that is read from one host: a round of one pair takes a few thousand."""


@frozen
class Wanted:
    """``seconds`` is how long each measurement takes. ``port`` is for the underlay, 0 for any free one."""

    seconds: float = 1.0
    streams: int = 4
    port: int = 0
    all_pairs: bool = False


class _NoResult(Exception):
    """A measurement failed; the message says why."""


def measure(
    readers: Mapping[str, Reader],
    ends: Mapping[str, End],
    network: str,
    wanted: Wanted,
    *,
    clock: Clock,
    cancel: Cancel,
    progress: Progress,
) -> Benchmark:
    """Measure pairs of ``ends``, in the order of `schedule.rounds`. A pair that can't be measured raises
    nothing: its results say why.

    Raises `Refused` if ``wanted.port`` is taken.
    """
    started = clock.monotonic()
    every = rounds(tuple(ends))
    kept, left_out = cut(every, len(every) if wanted.all_pairs else ROUNDS)

    def announce(number: int, pairs: Sequence[Pair]) -> None:
        shown = ", ".join(" -> ".join(pair) for pair in pairs[:3]) + (", …" if len(pairs) > 3 else "")
        seconds = len(MEASURES) * len(PLANES) * wanted.seconds
        progress("", f"round {number} of {len(kept)}, about {seconds:.0f} s: {shown}")

    progress("", f"starting the benchmark of {network} on {len(ends)} hosts")
    measured = _Bench(readers, ends, wanted, clock, cancel).run(kept, announce)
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
        limits=limits(measured, devices),
    )


def overlay_rates(
    readers: Mapping[str, Reader],
    ends: Mapping[str, End],
    chosen: Sequence[Sequence[Pair]],
    wanted: Wanted,
    clock: Clock,
    cancel: Cancel,
) -> list[Measured]:
    """Only the `RATES` of the overlay, in the ``chosen`` rounds."""
    used = {name: ends[name] for pairs in chosen for pair in pairs for name in pair}
    return _Bench(readers, used, wanted, clock, cancel, (OVERLAY,), RATES).run(chosen)


@dataclass
class _Bench:
    readers: Mapping[str, Reader]
    ends: Mapping[str, End]
    wanted: Wanted
    clock: Clock
    cancel: Cancel
    planes: Sequence[str] = PLANES
    measures: Sequence[str] = MEASURES

    def __post_init__(self) -> None:
        self._token = secrets.token_hex(8)
        self._numbers = itertools.count(1)
        self._agents: dict[tuple[str, str], Program[Answers]] = {}

    def run(
        self, chosen: Sequence[Sequence[Pair]], announce: Callable[[int, Sequence[Pair]], None] | None = None
    ) -> list[Measured]:
        # Seconds after which a program ends by itself, should the connection be lost.
        life = int(len(chosen) * len(MEASURES) * len(PLANES) * (self.wanted.seconds + LATE) + 60)
        measured: list[Measured] = []
        try:
            each(self.ends, lambda name: self._start(name, life), cancel=self.cancel).all()
            for number, pairs in enumerate(chosen, 1):
                if announce:
                    announce(number, pairs)
                measured += each(pairs, self._pair, cancel=self.cancel).all().values()
        finally:
            for agent in self._agents.values():
                agent.close()
        return measured

    def _start(self, name: str, life: int) -> None:
        end = self.ends[name]
        for plane in self.planes:
            address, port = (end.outer, self.wanted.port) if plane == UNDERLAY else (end.inner, 0)
            self._agents[plane, name] = agent = Program(
                self.readers[name],
                "bench",
                self._token,
                (address, port),
                Answers(),
                seconds=life,
                limit=OUTPUT_BYTES,
                namespace=f"/proc/{end.pid}/ns/net" if plane == OVERLAY else "",
            )
            self._wait(agent, lambda answers: bool(answers.port or answers.failed), READY_SECONDS)
            if port and (errno := agent.report.failed.get(0)):
                raise Refused(
                    f"port {port} can't be used for the measurement ({errno})",
                    host=name,
                    hint="name another one with --port, or leave --port out to use any free port",
                )

    def _pair(self, pair: Pair) -> Measured:
        flows: dict[str, dict[str, Flow]] = {plane: {} for plane in PLANES}
        round_trips: dict[str, dict[str, Trips]] = {plane: {} for plane in PLANES}
        missing: dict[str, dict[str, str]] = {plane: {} for plane in PLANES}
        for name, plane in itertools.product(self.measures, self.planes):
            try:
                for host in pair:
                    self._check(plane, host)
                # Don't wait again for a port that lets nothing through.
                if ONE in missing[plane] and name in (MANY, REQUESTS):
                    raise _NoResult(missing[plane][ONE])
                if name in (ONE, MANY):
                    flows[plane][name] = self._flow(plane, *pair, self.wanted.streams if name == MANY else 1)
                else:
                    round_trips[plane][name] = self._trips(plane, name, *pair)
            except _NoResult as e:
                missing[plane][name] = str(e)
        return Measured(*pair, {p: Plane(flows[p], round_trips[p], missing[p]) for p in PLANES})

    def _wait(self, agent: Program[Answers], until: Callable[[Answers], bool], seconds: float) -> bool:
        return agent.listen(until, seconds, self.clock, self.cancel)

    def _flow(self, plane: str, source: str, target: str, streams: int) -> Flow:
        before = {name: self._ticks(plane, name) for name in (source, target)}
        number = self._order(plane, STREAM, source, target, streams)
        receiver = self._agents[plane, target]
        if not self._wait(receiver, lambda it: len(it.received.get(number, ())) >= streams, ANSWER_SECONDS):
            raise _NoResult(f"{target} does not report what arrived")
        after = {name: self._ticks(plane, name) for name in (source, target)}
        bits = sum(8e6 * size / us for size, us in receiver.report.received[number].values() if us)
        if not bits:
            raise _NoResult("the connection opens, but no data arrives: full-size packets may get lost (MTU)")
        busy = {name: share for name in before if (share := busy_between(before[name], after[name]))}
        return Flow(bits, busy)

    def _trips(self, plane: str, what: str, source: str, target: str) -> Trips:
        number = self._order(plane, what, source, target)
        answers = self._agents[plane, source].report
        lost, micros = answers.rates.get(number, (0, 0))
        try:
            return trips(answers.trips.get(number, {}), lost=lost, seconds=micros / 1e6)
        except ValueError as e:
            raise _NoResult(f"{source} reports {e}") from e

    def _order(self, plane: str, what: str, source: str, target: str, streams: int = 1) -> int:
        number, sender = next(self._numbers), self._agents[plane, source]
        end, port = self.ends[target], self._agents[plane, target].report.port
        address = end.inner if plane == OVERLAY else end.outer
        words = (what, number, address, port, f"{self.wanted.seconds:g}", streams)
        sender.tell([" ".join(map(str, words))])
        ended = self._wait(sender, lambda answers: number in answers.done, self.wanted.seconds + LATE)
        protocol = "UDP" if what == DATAGRAMS else "TCP"
        if errno := sender.report.failed.get(number):
            raise _NoResult(f"{protocol} port {port} of {target} ({address}): {errno}")
        if not ended:
            raise _NoResult(f"{source} does not finish")
        return number

    def _check(self, plane: str, name: str) -> None:
        agent = self._agents[plane, name]
        if agent.no_python:
            raise _NoResult(f"{name}: {NO_PYTHON}")
        if agent.ended or not agent.report.port:
            raise _NoResult(f"the program on {name} ended early")

    def _ticks(self, plane: str, name: str) -> Ticks:
        number, agent = next(self._numbers), self._agents[plane, name]
        agent.tell([f"cpu {number}"])
        self._wait(agent, lambda answers: number in answers.cpu, ANSWER_SECONDS)
        return agent.report.cpu.get(number, ())


def busy_between(before: Ticks, after: Ticks) -> Busy | None:
    """None if no time has passed, or if the host did not report."""
    shares = [
        min(1.0, max(0.0, (busy - busy_then) / (up - up_then)))
        for (busy_then, up_then), (busy, up) in zip(before, after, strict=False)
        if up > up_then
    ]
    return Busy(shares[0], max(shares[1:]), len(shares) - 1) if len(shares) > 1 else None
