"""Finds the smallest path MTU between hosts, by UDP (agent/path_mtu.py)."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from overweave.core.frozen import frozen
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Clock, Reader
from overweave.remote.agent import Program
from overweave.remote.facts.parsing import number

Pair = tuple[str, str]
Probe = Callable[[Collection[Pair], Sequence[int]], Mapping[Pair, int]]
"""Sends packets of these sizes, and returns the largest that has ever arrived for each pair, 0 for none."""

SMALLEST = 576
"""Bytes that pass every IPv4 path."""
STEPS = 24
"""Sizes in one round of the search. Three rounds find any MTU up to 14,000 to the byte."""
MOST_SEARCHES = 6
START_SECONDS, ARRIVAL_SECONDS, LIFE_SECONDS = 10.0, 1.0, 120


@frozen
class Bottleneck:
    """The path from ``source`` to ``target`` has the smallest MTU. It is only assumed unless ``measured``."""

    mtu: int
    source: str
    target: str
    measured: bool = True


def find_bottleneck(
    readers: Mapping[str, Reader],
    endpoints: Mapping[Pair, str],
    *,
    port: int,
    size: int,
    clock: Clock,
    cancel: Cancel,
) -> Bottleneck | None:
    """None if all paths pass ``size`` bytes. ``endpoints`` has the HOST:PORT at which one host reaches the
    UDP ``port`` of another. Hosts that can't take part are left out, and so are paths that pass nothing."""
    token = secrets.token_hex(8)
    names = dict.fromkeys(name for pair in endpoints for name in pair)
    numbers = {name: at for at, name in enumerate(names)}
    programs: dict[str, Program[_Arrivals]] = {}

    def start(name: str) -> bool:
        arguments = numbers[name], port
        program = Program(readers[name], "path_mtu", token, arguments, _Arrivals(), seconds=LIFE_SECONDS)
        programs[name] = program
        program.listen(lambda report: bool(report.state), START_SECONDS, clock, cancel)
        return program.report.state == "ready"

    def probe(pairs: Collection[Pair], sizes: Sequence[int]) -> dict[Pair, int]:
        lines: dict[str, list[str]] = {}
        senders: dict[str, list[int]] = {}
        for a, b in pairs:
            host, _, at = endpoints[a, b].rpartition(":")
            lines.setdefault(a, []).append(f"send {numbers[b]} {host} {at} {' '.join(map(str, sizes))}")
            senders.setdefault(b, []).append(numbers[a])
        for name, own in lines.items():
            programs[name].tell(own)
        deadline = clock.monotonic() + ARRIVAL_SECONDS

        def wait(name: str) -> None:
            def complete(report: _Arrivals) -> bool:
                return all(report.largest.get(sender, 0) >= sizes[-1] for sender in senders[name])

            # A host whose turn comes after the deadline still has its lines to be read.
            programs[name].listen(complete, max(deadline - clock.monotonic(), 0.1), clock, cancel)

        each(senders, wait, cancel=cancel)
        return {(a, b): programs[b].report.largest.get(numbers[a], 0) for a, b in pairs}

    try:
        ready = each(names, start, cancel=cancel).values
        return search([pair for pair in endpoints if all(map(ready.get, pair))], size, probe)
    finally:
        for program in programs.values():
            program.close()


def search(pairs: Collection[Pair], size: int, probe: Probe) -> Bottleneck | None:
    """Search one path that is too narrow, then try its MTU on the others. So a fleet sends few packets for
    each pair, however many of them share a bottleneck."""
    found = None
    for _ in range(MOST_SEARCHES):
        arrived = probe(pairs, (SMALLEST, size))
        narrow = [pair for pair in pairs if 0 < arrived[pair] < size]
        if not narrow:
            break
        pair, *pairs = narrow
        if (mtu := _mtu_of(pair, size, probe)) < size:
            found, size = Bottleneck(mtu, *pair), mtu
    return found


def _mtu_of(pair: Pair, size: int, probe: Probe) -> int:
    passes, fails = SMALLEST, size
    while fails - passes > 1:
        step = -((passes - fails) // STEPS)
        # Each round tries the full size again: its first packets may just have been lost.
        passes = max(passes, probe([pair], (*range(passes + step, fails, step), size))[pair])
        fails = min(fails, passes + step)
    return passes


@dataclass
class _Arrivals:
    """What one program has reported. ``largest`` is by the number of the sender."""

    state: str = ""
    largest: dict[int, int] = field(default_factory=dict)

    def read(self, words: list[str], /) -> None:
        match words:
            case ["came", sender, size]:
                if (known := number(sender)) is not None:
                    self.largest[known] = number(size) or 0
            case [state, *_]:
                self.state = state
