"""Finds the smallest path MTU between hosts, by UDP (agent/probe/path_mtu.py)."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import Clock, Reader
from overweave.remote.agent import AgentProgram
from overweave.remote.facts.base.parsing import parse_uint

Pair = tuple[str, str]
Probe = Callable[[Collection[Pair], Sequence[int]], Mapping[Pair, int]]
"""Sends packets of these sizes, and returns the largest that has ever arrived for each pair, 0 for none."""

MIN_IPV4_MTU = 576
"""Bytes that pass every IPv4 path."""
SIZES_PER_ROUND = 24
"""Sizes in one round of the search. Three rounds find any MTU up to 14,000 to the byte."""
MAX_SEARCHES = 6
START_SECONDS, ARRIVAL_SECONDS, LIFE_SECONDS = 10.0, 1.0, 120


@frozen
class Bottleneck:
    """The path between hosts that has the smallest MTU.

    - ``source``, ``target``: the hosts at which the path starts and ends.
    - ``measured``: false if the MTU is only assumed.
    """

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
    cancel: CancelFlag,
) -> Bottleneck | None:
    """Find the path with the smallest MTU; None if all paths pass ``size`` bytes.

    ``endpoints`` has the HOST:PORT at which one host reaches the UDP ``port`` of another. Hosts that can't
    take part are left out, and so are paths that pass nothing.
    """
    token = secrets.token_hex(8)
    names = dict.fromkeys(name for pair in endpoints for name in pair)
    numbers = {name: at for at, name in enumerate(names)}
    programs: dict[str, AgentProgram[_Arrivals]] = {}

    def start_agent(name: str) -> bool:
        """Start the path MTU probe program on a host, and return whether it became ready."""
        arguments = numbers[name], port
        program = AgentProgram(readers[name], "path_mtu", token, arguments, _Arrivals(), seconds=LIFE_SECONDS)
        programs[name] = program
        program.listen(lambda report: bool(report.state), START_SECONDS, clock, cancel)
        return program.report.state == "ready"

    def probe_sizes(pairs: Collection[Pair], sizes: Sequence[int]) -> dict[Pair, int]:
        """Send packets of these sizes, and return the largest that has arrived so far for each pair."""
        lines: dict[str, list[str]] = {}
        senders: dict[str, list[int]] = {}
        for a, b in pairs:
            host, _, target_port = endpoints[a, b].rpartition(":")
            lines.setdefault(a, []).append(
                f"send {numbers[b]} {host} {target_port} {' '.join(map(str, sizes))}"
            )
            senders.setdefault(b, []).append(numbers[a])
        for name, host_lines in lines.items():
            programs[name].send_lines(host_lines)
        deadline = clock.monotonic() + ARRIVAL_SECONDS

        def wait_for_arrivals(name: str) -> None:
            """Wait until a host has received the largest packet from all senders, or the deadline passes."""

            def have_all_arrived(report: _Arrivals) -> bool:
                """Return whether the largest test packet has arrived from every sender."""
                return all(report.largest.get(sender, 0) >= sizes[-1] for sender in senders[name])

            # A host whose turn comes after the deadline still has its lines to be read.
            programs[name].listen(have_all_arrived, max(deadline - clock.monotonic(), 0.1), clock, cancel)

        run_parallel(senders, wait_for_arrivals, cancel=cancel)
        return {(a, b): programs[b].report.largest.get(numbers[a], 0) for a, b in pairs}

    try:
        ready = run_parallel(names, start_agent, cancel=cancel).values
        return search_narrowest_path(
            [pair for pair in endpoints if all(map(ready.get, pair))], size, probe_sizes
        )
    finally:
        for program in programs.values():
            program.close()


def search_narrowest_path(pairs: Collection[Pair], size: int, probe: Probe) -> Bottleneck | None:
    """Return the path with the smallest MTU among the host ``pairs``; None if no MTU is below ``size``.

    ``probe(pairs, sizes)`` sends packets, and returns the largest size that arrived for each pair. Each
    round finds the exact MTU of one limited path, and tries that size on the remaining paths. This takes
    few packets per pair, even if many pairs share a bottleneck.
    """
    narrowest = None
    for _ in range(MAX_SEARCHES):
        arrived = probe(pairs, (MIN_IPV4_MTU, size))
        narrow = [pair for pair in pairs if 0 < arrived[pair] < size]
        if not narrow:
            break
        pair, *pairs = narrow
        if (mtu := _search_path_mtu(pair, size, probe)) < size:
            narrowest, size = Bottleneck(mtu, *pair), mtu
    return narrowest


def _search_path_mtu(pair: Pair, size: int, probe: Probe) -> int:
    """Return the largest packet size, up to ``size``, that passes from one host to the other."""
    passing_size, failing_size = MIN_IPV4_MTU, size
    while failing_size - passing_size > 1:
        step = -((passing_size - failing_size) // SIZES_PER_ROUND)
        # Each round tries the full size again: its first packets may just have been lost.
        passing_size = max(
            passing_size, probe([pair], (*range(passing_size + step, failing_size, step), size))[pair]
        )
        failing_size = min(failing_size, passing_size + step)
    return passing_size


@dataclass
class _Arrivals:
    """The parsed output of one path MTU agent. ``largest`` has the largest packet that arrived, by the
    sender's number."""

    state: str = ""
    largest: dict[int, int] = field(default_factory=dict)

    def read(self, words: list[str], /) -> None:
        """Record one line of the agent's output."""
        match words:
            case ["came", sender, size]:
                if (sender_number := parse_uint(sender)) is not None:
                    self.largest[sender_number] = parse_uint(size) or 0
            case [state, *_]:
                self.state = state
