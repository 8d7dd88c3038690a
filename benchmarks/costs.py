"""Show what each phase of a deployment costs, on clean hosts and with nothing to do.

CPU times and counts vary less with the machine's other work than the wall time does.

  wall       seconds on the clock
  waiting    the part of these that the machine's processors spent idle
  tool       CPU seconds of Overweave itself
  ssh        CPU seconds of sshd and of all that Overweave runs through it, per host
  systemd    CPU seconds of a host's first process, per host
  engines    all other CPU seconds per host: Docker, its containers and other daemons
  commands   shell commands per host; a batch of queries is one
  API calls  calls to the engine per host
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median

from benchmarks import bed, phases, process
from benchmarks.deployments import AGAIN, DEPLOY, TITLES
from benchmarks.tools import BEFORE, OVERWEAVE, Command, fab, install_revision, parse_revision
from benchmarks.workload import ENGINE, parser_of
from overweave.lab import Lab
from overweave.lab.recipe import RECIPES

REQUESTS = {"commands": phases.COMMAND, "API calls": phases.API_CALL}
COLUMNS = ("wall", "waiting", "tool", "ssh", "systemd", "engines", *REQUESTS)
TOTAL = "total"
PROGRESS_LINE = re.compile(r" *\d+\.\d s  (?:(?P<host>host\d+) +)?(?P<message>.*)")
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
Costs = dict[str, dict[str, float]]
"""The value of each column, by phase."""


def main(words: Sequence[str]) -> int:
    options = parse_options(words)
    checkouts: dict[str, Path | None] = {BEFORE: install_revision(options.against)} if options.against else {}
    checkouts[OVERWEAVE] = None
    backend = ("--backend", options.backend) if options.backend else ()
    runs: dict[str, dict[str, list[Costs]]] = {kind: defaultdict(list) for kind in (DEPLOY, AGAIN)}
    for number in range(1, options.runs + 1):
        for tool, checkout in checkouts.items():
            with bed.hosts(options.hosts, options.subnet, options.engine) as (_, inventory):
                command = fab("deploy-overlay", inventory, *backend, checkout=checkout)
                for kind, by_tool in runs.items():
                    by_tool[tool].append(costs := measure_run(command, Lab.load(bed.NAME)))
                    print(f"run {number}: {tool}, {TITLES[kind]}: {format_run(costs[TOTAL])}", flush=True)
    for kind, by_tool in runs.items():
        print(f"\n{TITLES[kind]}, {options.hosts} hosts, medians", *format_tables(by_tool), sep="\n")
    if options.json:
        report = {"version": 1, "kind": "costs", "hosts": options.hosts, "runs": runs}
        options.json.write_text(json.dumps(report, indent=2) + "\n")
    return 0


def parse_options(words: Sequence[str]) -> argparse.Namespace:
    parser = parser_of("costs", __doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--hosts", type=int, default=3, help="in the lab (default: %(default)s)")
    parser.add_argument("--runs", type=int, default=5, help="of each revision (default: %(default)s)")
    parser.add_argument("--engine", choices=RECIPES, default=ENGINE, help="default: %(default)s")
    parser.add_argument("--backend", help="default: the one that deploy-overlay chooses")
    parser.add_argument("--against", type=parse_revision, metavar="REVISION", help="measure it in turns")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the figures of each run there")
    options = parser.parse_args(words)
    if min(options.hosts, options.runs) < 1:
        parser.error("--hosts and --runs must be at least 1")
    if bed.is_taken():
        parser.error(f"a lab '{bed.NAME}' is up: `overweave lab.down --name {bed.NAME}` first")
    return options


def measure_run(command: Command, lab: Lab) -> Costs:
    """Run a deployment, and read the kernel's counters whenever a phase ends. Exits if the run fails."""
    groups = list_host_cgroups(lab)
    costs: Costs = defaultdict(lambda: dict.fromkeys(COLUMNS, 0.0))
    output: list[str] = []
    peaks = [0.0]
    with (
        tempfile.TemporaryDirectory() as state,
        subprocess.Popen(
            command.words,
            cwd=command.folder,
            env=process.environment({"XDG_STATE_HOME": state}),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as tool,
    ):
        before = read_counters(tool.pid, groups)
        for phase in follow_phases(tool, output, peaks):
            now = read_counters(tool.pid, groups)
            for column, value in now.items():
                costs[phase][column] += value - before[column]
            before = now
        if tool.wait():
            sys.exit(f"deploy-overlay ended with exit code {tool.returncode}:\n{''.join(output[-60:])}")
        (log,) = (file.read_text() for file in Path(state).rglob("*.log"))
    for column, kind in REQUESTS.items():
        for phase, count in phases.count_requests(log, kind).items():
            costs[phase][column] = count / len(groups)
    retries = [line for line in output if "proving again" in line]
    print(*retries, sep="", end="")
    total = {column: sum(row[column] for row in costs.values()) for column in COLUMNS}
    return {**costs, TOTAL: total | {"peak MB": max(peaks), "red proofs": len(retries)}}


def format_run(total: Mapping[str, float]) -> str:
    """Describe one run by its duration, the tool's peak memory, and the proofs that had to be repeated."""
    return f"{total['wall']:.1f} s, {total['peak MB']:.0f} MB, {total['red proofs']:.0f} red proofs"


def follow_phases(tool: subprocess.Popen[str], output: list[str], peaks: list[float]) -> Iterator[str]:
    """Yield each phase of a running deployment when it ends. Add each printed line to ``output``, and the
    tool's peak memory until then, in MB, to ``peaks``."""
    phase = phases.START
    for line in tool.stdout or ():
        output.append(line)
        # The peak that wait4 reports would include the memory of this process.
        peaks.append(process.read_peak_megabytes(tool.pid))
        if match := PROGRESS_LINE.match(line):
            following = phases.advance_phase(phase, match["host"] or "", match["message"])
            if following != phase:
                yield phase
            phase = following
    yield phase


def list_host_cgroups(lab: Lab) -> list[Path]:
    """Return each host's control group of version 2, which counts CPU time even without a controller."""
    for folder in map(Path, lab.spec.cgroups):
        if (folder / "cgroup.controllers").exists():
            return [folder / host.name / "payload" for host in lab.hosts]
    sys.exit("this machine has not mounted control groups of version 2, which count the hosts' CPU time")


def read_counters(pid: int, groups: Sequence[Path]) -> dict[str, float]:
    """Return the seconds that the kernel has counted so far for the tool's process and the average host."""

    def read_cpu_seconds(unit: str) -> float:
        # The first line is "usage_usec N".
        return sum(int((g / unit / "cpu.stat").read_text().split()[1]) for g in groups) / len(groups) / 1e6

    ssh, systemd = read_cpu_seconds("system.slice/ssh.service"), read_cpu_seconds("init.scope")
    tool_ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]
    idle_ticks = Path("/proc/stat").read_text().split()[4:6]
    return {
        "wall": time.monotonic(),
        "waiting": sum(map(int, idle_ticks)) / TICKS_PER_SECOND / (os.cpu_count() or 1),
        "tool": sum(map(int, tool_ticks)) / TICKS_PER_SECOND,
        "ssh": ssh,
        "systemd": systemd,
        # Not docker.service's own counter, which a restart resets.
        "engines": read_cpu_seconds("") - ssh - systemd,
    }


def compute_medians(runs: Sequence[Costs]) -> Costs:
    """Return the median of each figure. A phase that a run did not have has cost nothing in it."""
    names = sorted(dict.fromkeys(phase for costs in runs for phase in costs), key=lambda name: name == TOTAL)
    return {
        phase: {column: median(costs.get(phase, {}).get(column, 0) for costs in runs) for column in COLUMNS}
        for phase in names
    }


def format_tables(runs: Mapping[str, Sequence[Costs]]) -> Iterator[str]:
    """Yield the lines of a table of medians for each tool, and the ratio of the totals if there are two."""
    medians = {tool: compute_medians(costs) for tool, costs in runs.items()}
    for tool, costs in medians.items():
        yield f"{tool:<20}" + "".join(f"{column:>10}" for column in COLUMNS)
        for phase, row in costs.items():
            yield f"  {phase:<18}" + "".join(f"{row[column]:10.2f}" for column in COLUMNS)
    if BEFORE in medians:
        old, new = medians[BEFORE][TOTAL], medians[OVERWEAVE][TOTAL]
        ratios = (f"{new[column] / old[column]:.2f}" if old[column] else "-" for column in COLUMNS)
        yield f"{'ratio':<20}" + "".join(f"{ratio:>10}" for ratio in ratios)
