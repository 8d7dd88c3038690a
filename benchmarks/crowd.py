"""What an update of one server costs with few and with many other containers on its network."""

from __future__ import annotations

import json
import os
from statistics import median

from benchmarks import bed as lab_bed
from benchmarks.costs import list_host_cgroups, read_counters
from benchmarks.release_bed import Bed, Project
from benchmarks.targets import Target
from overweave.lab import Lab

CLIENT_COUNTS = (10, 100)


def measure_updates(bed: Bed) -> list[Target]:
    """Run half of the clients on the first host and half on the third. They only sleep."""
    columns = ("backend", "clients", "run", "s", "CPU s of the tool", "CPU s of our commands on all hosts")
    print(f"\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    with bed.open_project("crowd") as project:
        for count in CLIENT_COUNTS:
            _write_project(project, count // 2)
            project.set_version("first")
            project.run("up", "--place=web=host2", "--place=client=host1,host3")
            updates = [_measure_run(project, str(turn)) for turn in range(bed.runs)]
            repeats = [_measure_run(project, str(bed.runs - 1)) for _ in range(bed.runs)]
            for name, runs in (("update", updates), ("nothing to do", repeats)):
                cells = " | ".join(f"{median(figures):.1f}" for figures in zip(*runs, strict=True))
                print(f"| {bed.backend} | {count} | {name} | {cells} |", flush=True)
    return []


def _write_project(project: Project, clients_per_host: int) -> None:
    common = {"image": project.bed.workload.fleet.images.probe, "stop_signal": "KILL"}
    health = {"test": "wget -qO- 127.0.0.1/hostname", "interval": "1s"}
    services = {
        "web": common | {"command": "httpd -f -h /etc", "environment": ["VERSION"], "healthcheck": health},
        "client": common | {"command": "sleep 1d", "scale": clients_per_host},
    }
    (project.folder / "compose.yaml").write_text(json.dumps({"services": services}))


def _measure_run(project: Project, version: str) -> tuple[float, float, float]:
    """Return the seconds of an `up`, the tool's CPU time, and that of all that it runs over ssh."""
    groups = list_host_cgroups(Lab.load(lab_bed.NAME))
    project.set_version(version)
    before = read_counters(os.getpid(), groups)["ssh"]
    done = project.run("up")
    on_hosts = (read_counters(os.getpid(), groups)["ssh"] - before) * len(groups)
    return done.seconds, done.processor_seconds, on_hosts
