"""A clean deployment, the same again, the proof and the gossip, by each tool on hosts of its own.

The tools take turns in one run, each time on hosts that were just booted, so that whatever else this
machine does weighs on all alike. Times are those of the whole process: it starts, connects, deploys, proves,
and ends.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

from benchmarks import bed, gossip, process
from benchmarks.tools import (
    ANSIBLE,
    BEFORE,
    OVERWEAVE,
    SCRIPTS,
    SWARM_ENGINES,
    Command,
    deploy,
    fab,
    install_docker_sdk,
)
from overweave.core.errors import OverweaveError
from overweave.core.model import Fleet
from overweave.lab.recipe import DEFAULT_ENGINE

DEPLOY, AGAIN, PROOF, GOSSIP, MEMORY = "deploy", "again", "proof", "gossip", "memory"
UNITS = {DEPLOY: "s", AGAIN: "s", PROOF: "s", GOSSIP: "s", MEMORY: "MB"}
TITLES = {
    DEPLOY: "clean deployment",
    AGAIN: "again, nothing to do",
    PROOF: "proof of all pairs",
    GOSSIP: "reading all gossip",
    MEMORY: "memory of the tool",
}


class Failed(Exception):
    """A tool ended red."""


@dataclass
class Series:
    """By tool and figure, ``figures`` has the values of the good runs, and ``failures`` counts the others."""

    hosts: int
    figures: dict[tuple[str, str], list[float]] = field(default_factory=dict)
    failures: Counter[tuple[str, str]] = field(default_factory=Counter)
    engine: str = DEFAULT_ENGINE
    delay: float = 0

    @property
    def failed(self) -> dict[str, int]:
        """How many runs have failed, by tool."""
        return Counter(tool for tool, _ in self.failures.elements())

    def add(self, tool: str, found: Mapping[str, float]) -> None:
        for name, value in found.items():
            self.figures.setdefault((tool, name), []).append(value)

    def median(self, tool: str, name: str) -> float | None:
        values = self.figures.get((tool, name))
        return median(values) if values else None

    def as_data(self) -> dict[str, object]:
        return {
            "hosts": self.hosts,
            "failed": self.failed,
            "figures": [
                {
                    "tool": tool,
                    "what": name,
                    "unit": UNITS[name],
                    "median": self.median(tool, name),
                    "runs": self.figures.get((tool, name), []),
                    "failed": self.failures[tool, name],
                }
                for tool, name in dict.fromkeys((*self.figures, *self.failures))
            ],
        }


def measure(
    hosts: int,
    *,
    runs: int,
    tools: Sequence[str],
    subnet: str,
    engine: str,
    delay: float,
    anchors: bool,
    tell: Callable[[str], None],
    before: Path | None = None,
) -> Series:
    """All figures of ``runs`` rounds. A run that fails is printed, and is in no median. ``before`` is
    where the tool `BEFORE` is installed."""
    series = Series(hosts, engine=engine, delay=delay)
    for run in range(1, runs + 1):
        for tool in tools:
            found: dict[str, float] = {}
            checkout = before if tool == BEFORE else None
            prepare = install_docker_sdk if tool == ANSIBLE and engine in SWARM_ENGINES else None
            failed = []
            try:
                with bed.hosts(hosts, subnet, engine, delay, prepare) as (fleet, file):
                    for name, value in _of_one(tool, fleet, file, engine, checkout, anchors=anchors):
                        found[name] = value
            except (Failed, OverweaveError, subprocess.TimeoutExpired) as e:
                name = next((name for name in (DEPLOY, AGAIN, PROOF) if name not in found), GOSSIP)
                series.failures[tool, name] += 1
                failed = [f"{name} FAILED"]
                print(f"{tool} failed: {e}", file=sys.stderr)
            series.add(tool, found)
            told = ", ".join(
                [*(f"{name} {value:.2f} {UNITS[name]}" for name, value in found.items()), *failed]
            )
            tell(f"{hosts} hosts, run {run}: {tool:10} {told}")
    return series


def _of_one(
    tool: str, fleet: Fleet, file: Path, engine: str, checkout: Path | None, *, anchors: bool
) -> Iterator[tuple[str, float]]:
    """Figures of one tool, one after the other, so that those before a failure are kept."""
    first = deploy(tool, fleet, file, anchors=anchors, swarm=engine in SWARM_ENGINES, checkout=checkout)
    done = _run(first)
    yield DEPLOY, done.seconds
    if tool in (OVERWEAVE, BEFORE):
        yield MEMORY, done.megabytes
    if tool in SCRIPTS:
        return
    yield AGAIN, _run(first).seconds
    if tool in (OVERWEAVE, BEFORE):
        proof = file.with_name("proof.json")
        _run(fab("validate-overlay", file, "--json", str(proof), checkout=checkout))
        yield PROOF, float(json.loads(proof.read_text())["seconds"])
        if tool == OVERWEAVE and engine.startswith("20.10"):
            yield GOSSIP, gossip.read(fleet)


def _run(command: Command) -> process.Ended:
    done = process.run(command.words, cwd=str(command.folder), env=command.env)
    if done.status:
        raise Failed(f"exit code {done.status}:\n{last_words(done)}")
    return done


def last_words(done: process.Ended, most: int = 60) -> str:
    """The end of what a tool said, which may be a page for each host."""
    lines = (done.out + done.err).splitlines()[-most:]
    return "\n".join(line[:1000] for line in lines)


def table(series: Series, tools: Sequence[str]) -> list[str]:
    """Lines with the medians side by side, and their ratio if `BEFORE` is one of the tools."""
    lines = [f"{f'{series.hosts} hosts, medians':<24}" + "".join(f"{tool:>12}" for tool in tools)]
    if BEFORE in tools:
        lines[0] += f"{'ratio':>8}"
    for name, title in TITLES.items():
        values = [series.median(tool, name) for tool in tools]
        failures = [series.failures[tool, name] for tool in tools]
        if any(failures) or any(value is not None for value in values):
            cells = "".join(f"{'-' if v is None else f'{v:.2f} {UNITS[name]}':>12}" for v in values)
            share = ratio(series, BEFORE, name)
            lines.append(f"  {title:<22}{cells}{f'{share:8.2f}' if share else ''}")
        if any(failures):
            good = (len(series.figures.get((tool, name), ())) for tool in tools)
            counts = (f"{bad} of {bad + ok}" if bad else "-" for bad, ok in zip(failures, good, strict=True))
            lines.append(f"    {'failed, not counted':<20}" + "".join(f"{count:>12}" for count in counts))
    return lines


def ratio(series: Series, other: str, name: str) -> float | None:
    """Overweave's median in units of another tool's."""
    ours, its = series.median(OVERWEAVE, name), series.median(other, name)
    return ours / its if ours is not None and its else None
