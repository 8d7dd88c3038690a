"""Reads the report of one end of a benchmark (agent/tools/bench.py). Its lines are not trusted. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

MAX_DISTINCT_TIMES = 20_000
"""Different round-trip times in one measurement. The program rounds to three digits, which leaves a few
thousand at most."""
MAX_CORES = 4096
# \d would also match the digits of other scripts.
_ID, _NUMBER = r"[0-9]{1,9}", r"[0-9]{1,18}"
LINE_PATTERN = re.compile(
    rf"ready [0-9]{{1,5}}|done {_ID}|failed {_ID} E[A-Z0-9]{{1,20}}"
    rf"|received {_ID} [0-9]{{1,3}} {_NUMBER} {_NUMBER}"
    rf"|trips {_ID}( {_NUMBER}:{_NUMBER})+"
    rf"|rate {_ID} {_NUMBER} {_NUMBER}"
    rf"|cpu {_ID}( {_NUMBER}/{_NUMBER})+"
)

CpuTicks = tuple[tuple[int, int], ...]
"""Pairs of busy time and total time: first for all processors together, then for each one."""


@dataclass
class BenchAgentReport:
    """The parsed output so far of the benchmark program on one host.

    All mappings are keyed by the number of the measurement.

    - ``port``: the port on which the program listens; 0 until it is ready.
    - ``done``: the numbers of the finished measurements.
    - ``failed``: the errno name of each failure. Number 0 stands for the program itself.
    - ``received``: for each stream, the bytes received and the duration in microseconds.
    - ``trips``: the number of round trips, by their duration in microseconds.
    - ``rates``: the number of lost round trips, and the measurement's duration in microseconds.
    - ``cpu``: the busy and the total time of the processors.
    """

    port: int = 0
    done: set[int] = field(default_factory=set)
    failed: dict[int, str] = field(default_factory=dict)
    received: dict[int, dict[int, tuple[int, int]]] = field(default_factory=dict)
    trips: dict[int, dict[int, int]] = field(default_factory=dict)
    rates: dict[int, tuple[int, int]] = field(default_factory=dict)
    cpu: dict[int, CpuTicks] = field(default_factory=dict)

    def read(self, words: list[str], /) -> None:
        """Record one line of the agent's output, unless it is malformed."""
        if not LINE_PATTERN.fullmatch(" ".join(words)):
            return
        number, rest = int(words[1]), words[2:]
        match words[0]:
            case "ready":
                self.port = number
            case "done":
                self.done.add(number)
            case "failed":
                self.failed[number] = rest[0]
            case "received":
                self.received.setdefault(number, {})[int(rest[0])] = int(rest[1]), int(rest[2])
            case "trips":
                counts = self.trips.setdefault(number, {})
                for us, count in (word.split(":") for word in rest):
                    if len(counts) < MAX_DISTINCT_TIMES:
                        counts[int(us)] = counts.get(int(us), 0) + int(count)
            case "rate":
                self.rates[number] = int(rest[0]), int(rest[1])
            case "cpu":
                ticks = (word.split("/") for word in rest[:MAX_CORES])
                self.cpu[number] = tuple((int(busy), int(up)) for busy, up in ticks)
