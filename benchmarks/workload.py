"""A deployed fleet with users' containers, and what its monitors do and use."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from benchmarks import bed, process
from benchmarks.deployments import last_words
from benchmarks.tools import fab
from overweave.core.model import Fleet
from overweave.lab import Lab, LabHost
from overweave.lab.waiting import wait_for

ENGINE, UNIT = "28", "overweave-monitor.service"
SERVER = "trap 'kill $!; sleep 2; exit' TERM; httpd -f -p 80 & wait"
"""As real servers do, it closes its port some time before it ends."""
PUBLISHING = 5
"""One in so many containers publishes a port."""


@dataclass(frozen=True)
class Workload:
    fleet: Fleet
    inventory: Path
    hosts: tuple[LabHost, ...]

    def fab(self, task: str, *options: str, checkout: Path | None = None) -> process.Ended:
        command = fab(task, self.inventory, *options, checkout=checkout)
        return process.run(command.words, cwd=str(command.folder))

    def must(self, task: str, *options: str, checkout: Path | None = None) -> process.Ended:
        if (done := self.fab(task, *options, checkout=checkout)).status:
            sys.exit(f"{task} ended with exit code {done.status}:\n{last_words(done)}")
        return done

    def run_command(self, name: str, number: int) -> tuple[str, ...]:
        """What starts a container on the overlay."""
        publish = () if number % PUBLISHING else ("--publish", f"{8000 + number}:80")
        options = ("--detach", "--name", name, "--network", self.fleet.network.name, *publish)
        return ("docker", "run", *options, self.fleet.images.probe, "sh", "-c", SERVER)

    def start(self, numbers: range, hosts: Iterable[LabHost] = ()) -> None:
        """Start containers with these numbers on each host, or only on the given ones."""

        def start_on(host: LabHost) -> None:
            for number in numbers:
                must(host, *self.run_command(f"{host.name}-{number}", number))

        with ThreadPoolExecutor() as pool:
            list(pool.map(start_on, hosts or self.hosts))

    def wait_until_healthy(self) -> None:
        wait_for(lambda: all(map(is_healthy, self.hosts)), 120, "healthy monitors")


@contextlib.contextmanager
def deployed(
    hosts: int, subnet: str, *options: str, engine: str = ENGINE, checkout: Path | None = None
) -> Iterator[Workload]:
    if bed.is_taken():
        sys.exit(f"a lab '{bed.NAME}' is up: `overweave lab.down --name {bed.NAME}` first")
    with bed.hosts(hosts, subnet, engine) as (fleet, inventory):
        workload = Workload(fleet, inventory, Lab.load(bed.NAME).hosts)
        workload.must("deploy-overlay", "--yes", *options, checkout=checkout)
        yield workload


def parser_of(name: str, about: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"scripts/bench {name}", description=about)
    parser.add_argument("--subnet", default=bed.SUBNET, help="of the lab (default: %(default)s)")
    return parser


def must(host: LabHost, *words: str) -> str:
    if not (result := host.run(words, timeout=120)).ok:
        sys.exit(f"{host.name}: {' '.join(words)}: {result.output}")
    return result.stdout


def inside(host: LabHost, container: str) -> tuple[str, ...]:
    """The words before a command that is to run in a container's network namespace."""
    return "nsenter", "-n", "-t", must(host, "docker", "inspect", "-f", "{{.State.Pid}}", container).strip()


def is_healthy(host: LabHost) -> bool:
    metrics = host.run(("curl", "--silent", "--max-time", "5", "127.0.0.1:9789/metrics")).stdout
    return f'overweave_healthy{{host="{host.name}"}} 1' in metrics


def journal(host: LabHost, since: float) -> list[tuple[float, str]]:
    """The monitor's lines, each with its time."""
    lines = must(host, "journalctl", f"--unit={UNIT}", f"--since=@{since:.3f}", "--output=json").splitlines()
    return [(int(one["__REALTIME_TIMESTAMP"]) / 1e6, one["MESSAGE"]) for one in map(json.loads, lines)]


@dataclass(frozen=True)
class Usage:
    """A unit's processor time so far, and its resident memory: now, and at its peak."""

    pid: int
    seconds: float
    megabytes: float
    peak_megabytes: float


def usage(host: LabHost, unit: str = UNIT) -> Usage:
    pid = int(must(host, "systemctl", "show", "--property=MainPID", "--value", unit))
    ticks = must(host, "cat", f"/proc/{pid}/stat").rpartition(")")[2].split()[11:15]
    status = dict(line.split(":", 1) for line in must(host, "cat", f"/proc/{pid}/status").splitlines())
    now, peak = (int(status[key].split()[0]) * 1024 / 1e6 for key in ("VmRSS", "VmHWM"))
    return Usage(pid, sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"), now, peak)
