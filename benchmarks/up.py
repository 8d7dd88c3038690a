"""`up` on a deployed fleet of three hosts, and a move of a volume, beside ssh with Compose and with tar."""

from __future__ import annotations

import json
import re
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks import process
from benchmarks.round_trips import MAX_ROUND_TRIPS, run_lockstep
from benchmarks.targets import Target, conclude
from benchmarks.tools import install_revision
from benchmarks.workload import Workload, deployed, must, parser_of

VOLUME = "/var/lib/docker/volumes/bench_data/_data"
PLACES = ("--place=db=host3", "--place=api=host1,host2")
DOCKERFILE = "FROM {base}\nRUN head -c 200000000 /dev/urandom > /ballast\nCOPY version /\n"
RECEIVED = "/sys/class/net/eth0/statistics/rx_bytes"


def main(words: Sequence[str]) -> int:
    parser = parser_of("up", __doc__)
    parser.add_argument("--runs", type=int, default=3, help="of each (default: %(default)s)")
    parser.add_argument("--megabytes", type=int, default=1000, help="in the volume (default: %(default)s)")
    parser.add_argument("--backend", default="routed", help="default: %(default)s")
    parser.add_argument("--only", choices=PARTS, action="append", help="measure only this; may be repeated")
    parser.add_argument("--revision", help="measure this commit in place of the working tree")
    wanted = parser.parse_args(words)
    with (
        deployed(3, wanted.subnet, "--backend", wanted.backend) as workload,
        tempfile.TemporaryDirectory() as temporary,
    ):
        (folder := Path(temporary, "bench")).mkdir()
        checkout = install_revision(wanted.revision) if wanted.revision else None
        _write_project(workload, folder)
        project = Project(workload, folder, checkout, wanted.runs, wanted.megabytes)
        project.run("deploy-overlay")
        project.run("up", *PLACES)
        return conclude(*(target for name in wanted.only or PARTS for target in PARTS[name](project)))


@dataclass(frozen=True)
class Project:
    workload: Workload
    folder: Path
    checkout: Path | None
    runs: int
    megabytes: int

    def run(self, task: str, *options: str) -> process.Ended:
        words = ("--yes", "--compose", str(self.folder), *options)
        return self.workload.must(task, *words, checkout=self.checkout)

    def run_script(self, action: str) -> float:
        addresses = (host.address for host in self.workload.hosts)
        return _run_script(self.workload, action, str(self.folder), *addresses)

    def take_medians(self, measure: Callable[[int], Sequence[float]]) -> list[float]:
        return [median(figures) for figures in zip(*map(measure, range(self.runs)), strict=True)]


def _compare_daily_runs(project: Project) -> list[Target]:
    def measure(turn: int) -> list[float]:
        (project.folder / ".env").write_text(f"VERSION={turn}\n")
        changed = [project.run_script("update"), project.run("up").seconds]
        return [*changed, project.run_script("update"), project.run("up").seconds]

    project.run_script("update")
    script, changed, idle_script, idle = project.take_medians(measure)
    print(f"one changed variable: script {script:.1f} s, up {changed:.1f} s")
    print(f"nothing to do: script {idle_script:.1f} s, up {idle:.1f} s", flush=True)
    for host in project.workload.hosts:
        must(host, "docker", "compose", "-p", "script", "down")
    return [
        Target("one changed variable, against the script", 1.2, "x", changed / script),
        Target("nothing to do, against the script", 0.5, "x", idle / idle_script),
    ]


def _count_round_trips(project: Project) -> list[Target]:
    with run_lockstep() as relay:
        (config := project.folder.parent / "ssh_config").write_text(relay.ssh_config)
        project.run("up", "-S", str(config))
    return [Target("round trips with nothing to do", MAX_ROUND_TRIPS, "times", relay.rounds)]


def _compare_file_counts(project: Project) -> list[Target]:
    seconds, files = [], project.folder / "www"
    for count in (4_000, 40_000):
        for number in range(count):
            if not (path := files / f"{number // 100}/{number}.txt").exists():
                path.parent.mkdir(exist_ok=True)
                path.write_text(f"{number:9}\n" * 200)
        # The second run is the first to find the files settled on the host.
        for _ in range(2):
            project.run("up")
        seconds += project.take_medians(lambda turn: [project.run("up").seconds])
        print(f"nothing to do with {count:,} mounted files: {seconds[-1]:.1f} s", flush=True)
    for path in files.iterdir():
        shutil.rmtree(path)
    return [Target("40,000 mounted files, against 4,000", 2, "x", seconds[1] / seconds[0])]


def _compare_first_starts(project: Project) -> list[Target]:
    def measure(turn: int) -> list[float]:
        project.run("down", "--volumes")
        script = project.run_script("start")
        project.run("down", "--volumes")
        return [script, project.run("up", *PLACES).seconds]

    script, up = project.take_medians(measure)
    print(f"first start: script {script:.1f} s, up {up:.1f} s", flush=True)
    return [Target("a first start, against the script", 1.5, "x", up / script)]


def _count_received_bytes(project: Project) -> list[Target]:
    """Count all that a host receives while one line changes in an image of 200 MB that another one builds."""
    workload = project.workload
    built = replace(project, folder=project.folder.with_name("built"))
    built.folder.mkdir()
    service = {"build": ".", "command": "sleep 1d", "stop_signal": "KILL"}
    (built.folder / "compose.yaml").write_text(json.dumps({"services": {"api": service}}))
    (built.folder / "Dockerfile").write_text(DOCKERFILE.format(base=workload.fleet.images.probe))

    def release_version(number: int, *options: str) -> list[float]:
        (built.folder / "version").write_text(str(number))
        before = int(must(workload.hosts[1], "cat", RECEIVED))
        built.run("up", *options)
        return [(int(must(workload.hosts[1], "cat", RECEIVED)) - before) / 2**20]

    release_version(-1, "--place=api=host1,host2,host3")
    (received,) = built.take_medians(release_version)
    built.run("down")
    return [Target("what a host receives for one changed line of an image", 1, "MiB", received)]


def _compare_moves(project: Project) -> list[Target]:
    workload = project.workload
    fill = f"head -c {project.megabytes}MB /dev/urandom | split -b 10MB - {VOLUME}/; sync"
    must(workload.hosts[2], "sh", "-c", fill)
    tar, copy, whole, memory = project.take_medians(partial(_measure_move, project))
    print(f"tar {tar:.1f} s, copy and verify {copy:.1f} s; the whole run {whole:.1f} s, {memory:.0f} MB")
    return [Target("copying and verifying a volume, against tar", 1.5, "x", copy / tar)]


PARTS = {
    "daily": _compare_daily_runs,
    "round-trips": _count_round_trips,
    "files": _compare_file_counts,
    "start": _compare_first_starts,
    "layer": _count_received_bytes,
    "move": _compare_moves,
}


def _write_project(workload: Workload, folder: Path) -> None:
    health = {"test": "wget -qO- 127.0.0.1/hostname", "interval": "1s"}
    server = {"image": workload.fleet.images.probe, "command": "httpd -f -h /etc", "stop_signal": "KILL"}
    services = {
        "db": server | {"healthcheck": health, "volumes": ["data:/data"]},
        "api": server | {"healthcheck": health, "depends_on": {"db": {"condition": "service_healthy"}}},
        "web": server
        | {
            "volumes": ["./web.conf:/web.conf:ro", "./www:/www:ro"],
            "depends_on": ["api"],
            "environment": ["VERSION"],
            # It gets a visit. Docker chooses the host's port, so the script's project can run beside it.
            "ports": ["80"],
        },
    }
    (folder / "www").mkdir()
    (folder / "web.conf").write_text("settings\n")
    (folder / "compose.yaml").write_text(
        json.dumps({"name": "bench", "services": services, "volumes": {"data": {}}})
    )


def _run_script(workload: Workload, *words: str) -> float:
    access = workload.fleet.hosts[0].access
    done = process.run(
        (str(Path(__file__).with_name("bare_up.sh")), str(access.key), str(access.known_hosts), *words),
        cwd="/",
    )
    if done.status:
        sys.exit(done.err)
    return done.seconds


def _measure_move(project: Project, turn: int) -> tuple[float, float, float, float]:
    """Return the seconds of tar, of our copy and of the whole run, and that run's megabytes."""
    workload = project.workload
    source, target = workload.hosts[2 - turn % 2], workload.hosts[1 + turn % 2]
    tar = _run_script(workload, "copy", VOLUME, source.address, target.address)
    must(target, "rm", "-r", "/var/lib/docker/copy")
    moved = project.run("up", "--move-data", f"--place=db={target.name}")
    must(source, "docker", "volume", "rm", "bench_data")
    began, *_, ended = map(float, re.findall(r"([\d.]+) s .* (?:while it is in use|remove db)", moved.err))
    return tar, ended - began, moved.seconds, moved.megabytes
