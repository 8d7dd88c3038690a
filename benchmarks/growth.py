"""How the tool's own work grows with the fleet, on simulated hosts: `scripts/bench growth`."""

from __future__ import annotations

import argparse
import gc
import multiprocessing
import os
import sys
import time
from collections.abc import Callable, Sequence
from importlib import import_module
from pathlib import Path

from benchmarks.growth_picture import Cost, Curves, picture
from benchmarks.process import read_peak_megabytes

TITLES = {
    "preflight": "preflight's checks",
    "plan": "plan, clean hosts",
    "plan_again": "plan, nothing to do",
    "doctor": "doctor",
    "status": "status",
    "proof_text": "proof as text",
    "proof_page": "proof as a page",
}
BACKENDS = ("consul", "swarm")


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, nargs="+", default=[10, 100, 1000], help="sizes of the fleet")
    parser.add_argument("--svg", type=Path, help="draw the curves into this file")
    options = parser.parse_args(words)
    counts = sorted(set(options.hosts))
    if len(counts) < 2 or not 5 <= counts[0] <= counts[-1] <= 3000:
        parser.error("--hosts: a curve needs two sizes or more, from 5 to 3000")
    # The tests' model of hosts. It has no types, so mypy must not follow it.
    simulated = import_module("tests.golden.large_fleet").LargeFleet
    curves: Curves = {}
    print(f"| processor time, added memory | {' | '.join(f'{count} hosts' for count in counts)} |")
    print("|---" * (len(counts) + 1) + "|")
    for backend in BACKENDS:
        small, *fleets = (simulated(count, backend) for count in (5, *counts))
        for work, title in TITLES.items():
            # Templates and patterns are compiled at their first use.
            getattr(small, work)()()
            costs = [_cost(getattr(fleet, work)) for fleet in fleets]
            curves.setdefault(backend, {})[title] = costs
            cells = (f"{cost.seconds:.3f} s, {cost.megabytes:.0f} MB" for cost in costs)
            print(f"| {backend}: {title} | {' | '.join(cells)} |", flush=True)
    if options.svg:
        options.svg.write_text(picture(counts, curves))
    return 0


def _cost(prepare: Callable[[], Callable[[], object]]) -> Cost:
    """In a process of its own, so that it can't reuse the memory that other work has freed."""
    ours, its = multiprocessing.Pipe()

    def measure() -> None:
        work = prepare()
        gc.collect()
        # Resets the peak: see proc(5).
        Path("/proc/self/clear_refs").write_text("5")
        before, started = read_peak_megabytes(os.getpid()), time.process_time()
        work()
        its.send(Cost(time.process_time() - started, read_peak_megabytes(os.getpid()) - before))

    child = multiprocessing.get_context("fork").Process(target=measure)
    with its:
        child.start()
    with ours:
        cost: Cost = ours.recv()
    child.join()
    return cost


if __name__ == "__main__":
    sys.exit(main())
