"""How long commands take before they do anything: `scripts/bench startup`."""

from __future__ import annotations

import argparse
import shlex
import shutil
import socket
import statistics
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks import process
from benchmarks.tools import ROOT, install_revision, parse_revision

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
    "fab --complete -- fab --inventory example.yml -H",
)
REFUSED = "fab deploy-overlay --batch none"
"""Ends at its options, before it loads the code that deploys."""
DEPLOYMENT = "overweave deploy-overlay --backend routed -H CLOSED_PORT"
"""Loads all that a deployment needs to connect, and is refused by a port of this machine."""
LINES = (FABRIC, *DESCRIBING, REFUSED, DEPLOYMENT)
EXIT_CODES = {REFUSED: 2, DEPLOYMENT: 3}


def main(words: Sequence[str] | None = None) -> int:
    """Prints a table. Returns 1 if a command takes more processor time than is wanted."""
    parser = argparse.ArgumentParser(prog="scripts/bench startup", description=__doc__)
    parser.add_argument("--runs", type=int, default=9, help="runs of each command (default: 9)")
    parser.add_argument(
        "--against", type=parse_revision, metavar="REVISION", help="compare with this revision of Overweave"
    )
    wanted = parser.parse_args(words)
    count = max(1, wanted.runs)
    before = install_revision(wanted.against) if wanted.against else None
    runs = _measure([None, before] if before else [None], count)

    titles = [f"median of {count}", "processor, s", "clock, s", "MB", f"within {WANTED} s"]
    if before:
        titles += [f"processor at {wanted.against[:8]}, s", "ratio"]
    print(f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|")
    verdicts = []
    for line in LINES:
        own = runs[line, None]
        busy = statistics.median(run.processor_seconds for run in own)
        clock = statistics.median(run.seconds for run in own)
        verdicts.append("-" if line not in DESCRIBING else "yes" if busy <= WANTED else "NO")
        cells = [f"`{line}`", f"{busy:.3f}", f"{clock:.3f}", f"{own[0].megabytes:.0f}", verdicts[-1]]
        if before:
            busy_before = statistics.median(run.processor_seconds for run in runs[line, before])
            cells += [f"{busy_before:.3f}", f"{busy / busy_before:.2f}"]
        print(f"| {' | '.join(cells)} |")
    return int("NO" in verdicts)


def _measure(
    checkouts: Sequence[Path | None], count: int
) -> dict[tuple[str, Path | None], list[process.Ended]]:
    """Return the runs of each line with each result of `install_revision`. None is the working tree."""
    keys = [(line, checkout) for line in LINES for checkout in checkouts]
    # In turns, so that other work on the machine hits all alike. The first turn compiles the modules.
    _, *turns = [{key: _run(*key) for key in keys} for _ in range(count + 1)]
    return {key: [turn[key] for turn in turns] for key in keys}


def _run(line: str, checkout: Path | None) -> process.Ended:
    """Run a line in a new user's home. In its source, an installed revision would take the runbooks there for
    the user's, and load them."""
    programs = checkout / "bin" if checkout else Path(sys.executable).parent
    with socket.socket() as closed, tempfile.TemporaryDirectory() as home:
        shutil.copy(ROOT / "fabfile.py", home)
        shutil.copy(ROOT / "inventory/example.yml", home)
        closed.bind(("127.0.0.1", 0))
        program, *words = shlex.split(line.replace("CLOSED_PORT", f"127.0.0.1:{closed.getsockname()[1]}"))
        environment = {"HOME": home, "XDG_STATE_HOME": home}
        ended = process.run((str(programs / program), *words), cwd=home, env=environment)
    if ended.status != EXIT_CODES.get(line, 0):
        sys.exit(f"`{line}` ended with {ended.status}: {ended.err}")
    return ended


if __name__ == "__main__":
    sys.exit(main())
