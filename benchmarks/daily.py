"""Each task that a project's user types, through `overweave` and `fab`, beside Compose over ssh.

Compose runs a twin of the project, on all hosts at once. To copy, run, stop and start, it asks only the
hosts with a service. Tasks that Compose lacks are compared with its `ps`.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import shutil
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, Literal, NamedTuple

from benchmarks import process
from benchmarks.deployments import last_words
from benchmarks.targets import Target, conclude
from benchmarks.tools import HERE, ROOT, install_revision, parse_revision
from benchmarks.workload import Workload, deployed, must, parser_of
from overweave.inventory import load
from overweave.lab import Lab, LabHost

COMPOSE, PROGRAMS = "Compose", ("overweave", "fab")
TWIN = "/root/twin"
"""The folder of Compose's project on each host."""


class Task(NamedTuple):
    """``compose`` runs on ``hosts``: all, those with a service, or that of `web`. ``version`` is the value of
    a variable of `web` in the files."""

    words: str
    compose: str
    hosts: Literal["all", "used", "web"] = "all"
    version: str = "old"


ROUNDS: Mapping[str, Mapping[str, Task]] = {
    "ps": {"ps": Task("ps", "ps -a")},
    "logs": {"logs --tail": Task("logs --tail 10", "logs --tail 10")},
    "exec": {
        "exec": Task("exec web -- true", "exec -T web true || true"),
        "exec, if Compose asks only its host": Task("exec web -- true", "exec -T web true", "web"),
    },
    "cp": {"cp": Task("cp web:/etc/hostname hostname", "cp web:/etc/hostname hostname", "web")},
    "releases": {"releases": Task("releases", "ps -a")},
    "data": {"data": Task("data", "ps -a")},
    "status": {"status": Task("status", "ps -a")},
    "check": {"check": Task("check", "ps -a")},
    "run": {"run": Task("run web -- true", "run --rm -T web true", "web")},
    "restart": {"restart of one service": Task("restart --yes web", "restart web", "web")},
    "stop": {"stop": Task("stop --yes", "stop", "used"), "start": Task("start --yes", "start", "used")},
    "up": {"up with nothing to do": Task("up --yes", "up -d --wait", "used")},
    "rollback": {
        "up with one change": Task("up --yes", "up -d --wait", "used", "new"),
        "rollback": Task("rollback --yes", "up -d --wait", "used"),
    },
    "down": {"down": Task("down --yes", "down"), "up after down": Task("up --yes", "up -d --wait", "used")},
}
"""Each round has its tasks by their titles, and leaves the project as it has found it."""
READING = ("ps", "logs", "exec", "cp", "releases", "data", "status")


def main(words: Sequence[str]) -> int:
    wanted = _parse_arguments(words)
    programs = {name: Path(sys.executable).with_name(name) for name in wanted.through or PROGRAMS}
    if wanted.against:
        programs[wanted.against[:8]] = install_revision(wanted.against) / "bin/overweave"
    rounds = [*READING * wanted.reading, *wanted.only] or [*ROUNDS]
    targets = []
    for workload in _open_workloads(wanted):
        for services in wanted.services or (3, 30):
            with _start_project(workload, services) as project:
                size = f"{services} services on {len(workload.hosts)} hosts"
                _print_heading(f"{size}, medians of {wanted.runs}", programs)
                for name in rounds:
                    for title, runs in project.measure(ROUNDS[name], programs, wanted.runs).items():
                        _print_row(title, runs)
                        targets += _list_targets(title, runs, services, size)
    return conclude(*targets) if targets else 0


def _parse_arguments(words: Sequence[str]) -> argparse.Namespace:
    parser = parser_of("daily", __doc__)
    repeat = partial(parser.add_argument, action="append")
    repeat("--hosts", type=int, help="may be repeated, like the next three (default: 3 and 10)")
    repeat("--services", type=int, help="at least 2 (default: 3 and 30)")
    repeat("--through", choices=PROGRAMS, help="default: both")
    repeat("--only", choices=ROUNDS, default=[], help="stop includes start; rollback and down include an up")
    parser.add_argument("--reading", action="store_true", help=f"only {', '.join(READING)}")
    parser.add_argument("--runs", type=int, default=3, help="of each (default: %(default)s)")
    parser.add_argument("--backend", default="auto", help="default: %(default)s, a swarm")
    parser.add_argument("--against", type=parse_revision, metavar="REVISION", help="also run this commit")
    parser.add_argument("--lab", metavar="NAME", help="use this running lab with Docker 28, and leave it up")
    return parser.parse_args(words)


def _open_workloads(wanted: argparse.Namespace) -> Iterator[Workload]:
    options = ("--backend", wanted.backend)
    if wanted.lab:
        lab = Lab.load(wanted.lab)
        lab.write_inventory(inventory := lab.spec.folder / "inventory.yml")
        workload = Workload(load.load_fleet(inventory), inventory, lab.hosts)
        workload.must("deploy-overlay", "--yes", *options)
        yield workload
        return
    for hosts in wanted.hosts or (3, 10):
        with deployed(hosts, wanted.subnet, *options) as workload:
            yield workload


@dataclass(frozen=True)
class Project:
    """The project in ``folder`` and its twin. ``places`` has the host of each service."""

    workload: Workload
    folder: Path
    places: Mapping[str, LabHost]

    def measure(
        self, tasks: Mapping[str, Task], programs: Mapping[str, Path], count: int
    ) -> dict[str, dict[str, list[process.Ended]]]:
        """Return the runs of each task with each program. They take turns, so that other work hits all."""
        runners = {COMPOSE: self.run_compose} | {name: partial(self.run, programs[name]) for name in programs}
        runs: dict[str, dict[str, list[process.Ended]]] = {title: {} for title in tasks}
        for _, name, title in itertools.product(range(count), runners, tasks):
            runs[title].setdefault(name, []).append(runners[name](tasks[title]))
        return runs

    def run(self, program: Path, task: Task) -> process.Ended:
        if (file := self.folder / ".env").read_text() != (variables := f"VERSION={task.version}\n"):
            file.write_text(variables)
        return self._require_success(str(program), *task.words.split())

    def run_compose(self, task: Task) -> process.Ended:
        hosts = {"all": self.workload.hosts, "used": [*self.places.values()], "web": [self.places["web"]]}
        access = self.workload.fleet.hosts[0].access
        return self._require_success(
            str(HERE / "bare_compose.sh"),
            str(access.key),
            str(access.known_hosts),
            f"cd {TWIN} && VERSION={task.version} docker compose {task.compose}",
            *sorted({host.address for host in hosts[task.hosts]}),
        )

    def _require_success(self, *words: str) -> process.Ended:
        environment = {"OVERWEAVE_INVENTORY": str(self.workload.inventory)}
        if (done := process.run(words, cwd=str(self.folder), env=environment)).status:
            sys.exit(f"`{' '.join(words)}` ended with exit code {done.status}:\n{last_words(done)}")
        return done


@contextlib.contextmanager
def _start_project(workload: Workload, count: int) -> Iterator[Project]:
    services = _describe_services(workload.fleet.images.probe, count)
    places = dict(zip(services, itertools.cycle(workload.hosts)))
    for host in workload.hosts:
        own: dict[str, Any] = {
            name: services[name] | {"depends_on": []} for name in services if places[name] is host
        }
        write = f'mkdir -p {TWIN} && printf %s "$0" > {TWIN}/compose.yaml'
        must(host, "sh", "-c", write, _format_compose_file(own))
    with tempfile.TemporaryDirectory() as temporary:
        (folder := Path(temporary, "daily")).mkdir()
        (folder / "compose.yaml").write_text(_format_compose_file(services))
        (folder / ".env").touch()
        shutil.copy(ROOT / "fabfile.py", folder)
        project, program = Project(workload, folder, places), Path(sys.executable).with_name("overweave")
        placed = " ".join(f"--place={name}={host.name}" for name, host in places.items())
        start = Task(f"up --yes {placed}", "up -d --wait", "used")
        project.run(program, start)
        project.run_compose(start)
        yield project
        end = Task("down --yes --volumes --networks", "down --volumes")
        project.run(program, end)
        project.run_compose(end)


def _describe_services(image: str, count: int) -> dict[str, dict[str, Any]]:
    """Return a site, its database and workers. They stop at once, so that the figures are the tools'."""
    server = {"image": image, "command": "httpd -f -v -h /etc", "stop_signal": "KILL"}
    client = server | {"depends_on": ["db"]}
    return {
        # Docker chooses the host's port, so that the twin can run beside it.
        "web": client | {"environment": ["VERSION"], "ports": ["80"]},
        "db": server | {"volumes": ["data:/data"]},
        **{f"worker{number}": client for number in range(1, count - 1)},
    }


def _format_compose_file(services: Mapping[str, Any]) -> str:
    return json.dumps({"services": services, "volumes": {"data": {}}})


def _print_heading(title: str, programs: Mapping[str, Path]) -> None:
    titles = [title, COMPOSE, *(f"`{name}` (its processor time)" for name in programs)]
    print(f"\n| {' | '.join(titles)} |\n{'|---' * len(titles)}|", flush=True)


def _print_row(title: str, runs: Mapping[str, Sequence[process.Ended]]) -> None:
    cells = [title]
    for name, own in runs.items():
        cells.append(f"{median(run.seconds for run in own):.2f} s")
        if name != COMPOSE:
            busy = median(run.processor_seconds for run in own)
            cells[-1] += f", {_compute_ratio(runs, name):.2f} x ({busy:.2f} s)"
    print(f"| {' | '.join(cells)} |", flush=True)


def _compute_ratio(runs: Mapping[str, Sequence[process.Ended]], program: str) -> float:
    return median(run.seconds for run in runs[program]) / median(run.seconds for run in runs[COMPOSE])


def _list_targets(
    title: str, runs: Mapping[str, Sequence[process.Ended]], services: int, size: str
) -> list[Target]:
    limits = {"ps": 1.3, "logs --tail": 1.3, "exec": 1.3, "down": 2 if services < 30 else 1.2}
    return [
        Target(f"{program} {title}, {size}", limits[title], "x", _compute_ratio(runs, program))
        for program in PROGRAMS
        if program in runs and title in limits
    ]
