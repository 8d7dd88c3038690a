"""How long commands take before they do anything: `scripts/bench startup`."""

from __future__ import annotations

import argparse
import shlex
import statistics
import sys
from collections.abc import Sequence
from pathlib import Path

from . import process

ROOT = Path(__file__).parents[1]
WANTED = 0.25
"""Seconds for a command that only describes."""
FABRIC = "fab --version"
"""Ends before it reads the fabfile, so this is Fabric's own share of every command."""
DESCRIBING = (
    "overweave --version",
    "overweave --list",
    "overweave --help",
    "fab --list",
    "fab deploy-overlay --help",
    "fab --complete -- fab dep",
    "fab --complete -- fab deploy-overlay --",
    "fab --complete -- fab --inventory inventory/example.yml -H",
)
REFUSED = "fab deploy-overlay --batch none"
"""Imports what a deployment begins with, and ends before it contacts a host."""


def main(words: Sequence[str] | None = None) -> int:
    """Prints a table. Returns 1 if a command takes more processor time than is wanted."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=9, help="runs of each command (default: 9)")
    count = max(1, parser.parse_args(words).runs)
    # In turns, so that other work on the machine hits all alike. The first turn compiles the modules.
    _, *turns = [{line: _run(line) for line in (FABRIC, *DESCRIBING, REFUSED)} for _ in range(count + 1)]
    print(f"| median of {count} | processor, s | clock, s | MB | within {WANTED} s |\n|---|---|---|---|---|")
    verdicts = []
    for line in turns[0]:
        runs = [turn[line] for turn in turns]
        busy = statistics.median(run.processor_seconds for run in runs)
        clock = statistics.median(run.seconds for run in runs)
        verdicts.append("-" if line not in DESCRIBING else "yes" if busy <= WANTED else "NO")
        print(f"| `{line}` | {busy:.3f} | {clock:.3f} | {runs[0].megabytes:.0f} | {verdicts[-1]} |")
    return int("NO" in verdicts)


def _run(line: str) -> process.Ended:
    program, *words = shlex.split(line)
    ended = process.run((str(Path(sys.executable).with_name(program)), *words), cwd=str(ROOT))
    if ended.status != (2 if line == REFUSED else 0):
        sys.exit(f"`{line}` ended with {ended.status}: {ended.err}")
    return ended


if __name__ == "__main__":
    sys.exit(main())
