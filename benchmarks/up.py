"""`up` on a deployed fleet of three hosts, and a move of a volume, beside ssh with Compose and with tar."""

from __future__ import annotations

import json
import re
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from . import process
from .targets import Target, conclude
from .workload import Workload, deployed, must, parser_of

VOLUME = "/var/lib/docker/volumes/bench_data/_data"
PLACES = ("--place=db=host3", "--place=api=host1,host2")


def main(words: Sequence[str]) -> int:
    parser = parser_of("up", __doc__)
    parser.add_argument("--runs", type=int, default=3, help="of each (default: %(default)s)")
    parser.add_argument("--megabytes", type=int, default=1000, help="in the volume (default: %(default)s)")
    parser.add_argument("--backend", default="swarm", help="default: %(default)s")
    wanted = parser.parse_args(words)
    with (
        deployed(3, wanted.subnet, "--backend", wanted.backend) as workload,
        tempfile.TemporaryDirectory() as folder,
    ):
        _write_project(workload, Path(folder))
        workload.must("deploy-overlay", "--yes", "--compose", folder)
        script, up, idle, idle_memory = map(
            median, zip(*(_measure_start(workload, folder) for _ in range(wanted.runs)), strict=True)
        )
        print(
            f"script {script:.1f} s, up {up:.1f} s; nothing to do {idle:.1f} s, {idle_memory:.0f} MB",
            flush=True,
        )
        must(
            workload.hosts[2],
            "sh",
            "-c",
            f"head -c {wanted.megabytes}MB /dev/urandom | split -b 10MB - {VOLUME}/; sync",
        )
        tar, copy, whole, memory = map(
            median, zip(*(_measure_move(workload, folder, turn) for turn in range(wanted.runs)), strict=True)
        )
        print(f"tar {tar:.1f} s, copy and verify {copy:.1f} s; the whole run {whole:.1f} s, {memory:.0f} MB")
    return conclude(
        Target("up, against the script", 1.5, "x", up / script),
        Target("copying and verifying a volume, against tar", 1.5, "x", copy / tar),
    )


def _write_project(workload: Workload, folder: Path) -> None:
    health = {"test": "wget -qO- 127.0.0.1/hostname", "interval": "1s"}
    server = {"image": workload.fleet.images.probe, "command": "httpd -f -h /etc", "stop_signal": "KILL"}
    services = {
        "db": server | {"healthcheck": health, "volumes": ["data:/data"]},
        "api": server | {"healthcheck": health, "depends_on": {"db": {"condition": "service_healthy"}}},
        "web": server | {"volumes": ["./web.conf:/web.conf:ro"], "depends_on": ["api"]},
    }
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


def _measure_start(workload: Workload, folder: str) -> tuple[float, float, float, float]:
    """Return the seconds of the script, of `up` and of a second `up`, and the latter's megabytes."""
    options = ("--yes", "--compose", folder)
    workload.must("down", "--volumes", *options)
    script = _run_script(workload, "start", folder, *(host.address for host in workload.hosts))
    workload.must("down", "--volumes", *options)
    first, second = (workload.must("up", *options, *PLACES) for _ in range(2))
    return script, first.seconds, second.seconds, second.megabytes


def _measure_move(workload: Workload, folder: str, turn: int) -> tuple[float, float, float, float]:
    """Return the seconds of tar, of our copy and of the whole run, and that run's megabytes."""
    source, target = workload.hosts[2 - turn % 2], workload.hosts[1 + turn % 2]
    tar = _run_script(workload, "copy", VOLUME, source.address, target.address)
    must(target, "rm", "-r", "/var/lib/docker/copy")
    moved = workload.must("up", "--yes", "--compose", folder, "--move-data", f"--place=db={target.name}")
    must(source, "docker", "volume", "rm", "bench_data")
    began, ended = map(float, re.findall(r"([\d.]+) s .* (?:copy and verify|remove db)", moved.err))
    return tar, ended - began, moved.seconds, moved.megabytes
