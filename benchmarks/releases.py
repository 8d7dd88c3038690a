"""The requests that an update, a broken release and a rollback lose, beside those of a plain recreation."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from overweave.lab.program_image import create_program_image

from .site import BROKEN, count_answers, start_clients, write_site
from .site_client import WAYS
from .targets import Target, conclude
from .workload import Workload, deployed, parser_of

LAYOUTS = {"1": (1, "host2"), "2 x 2": (2, "host2,host3")}
"""The replicas on each host, and the hosts."""


def main(words: Sequence[str]) -> int:
    parser = parser_of("releases", __doc__)
    parser.add_argument("traefik", type=Path, help="the program, for example from conda-forge")
    parser.add_argument("--backends", default="routed,swarm", help="default: %(default)s")
    wanted = parser.parse_args(words)
    print(f"| backend | replicas | run | s | {' | '.join(WAYS)} |\n{'|---' * (4 + len(WAYS))}|")
    targets = []
    for backend in wanted.backends.split(","):
        with (
            deployed(3, wanted.subnet, "--backend", backend) as workload,
            tempfile.TemporaryDirectory() as folder,
        ):
            create_program_image(workload.hosts[0], wanted.traefik, workload.fleet.images.probe, "traefik")
            runs = list(_measure_backend(workload, Path(folder), backend))
        # A swarm gives out the address of a container that is still starting.
        ways = [way for way in WAYS if backend == "routed" or way != "first address"]
        targets += [
            Target(f"{backend}, lost by {way}", 0, "times", sum(run[way] for run in runs)) for way in ways
        ]
    return conclude(*targets)


def _measure_backend(workload: Workload, folder: Path, backend: str) -> Iterator[dict[str, int]]:
    """Print a row for each run, and yield the losses of those that start first."""
    edge, options = workload.hosts[0], ("--yes", "--compose", str(folder))
    write = partial(write_site, folder, workload.fleet.images.probe)
    for number, (layout, (replicas, hosts)) in enumerate(LAYOUTS.items()):
        deploy = {"replicas": replicas}
        write(f"{layout} first", deploy)
        workload.must("up", *options, f"--place=web={hosts}", "--fleet-socket=proxy")
        if not number:
            start_clients(edge)
        recreating = deploy | {"update_config": {"order": "stop-first", "parallelism": replicas}}
        for name, task, version, settings, status in (
            ("update", "up", f"{layout} second", deploy, 0),
            ("broken release", "up", BROKEN, deploy, 5),
            ("rollback", "rollback", BROKEN, deploy, 0),
            ("recreation", "up", f"{layout} third", recreating, 0),
        ):
            write(version, settings)
            with count_answers(edge) as counts:
                done = workload.fab(task, *options)
            if done.status != status:
                sys.exit(f"{name} ended with exit code {done.status}:\n{done.err}")
            cells = (f"{counts[way]['lost']} of {counts[way].total()}" for way in WAYS)
            print(f"| {backend} | {layout} | {name} | {done.seconds:.0f} | {' | '.join(cells)} |", flush=True)
            if settings is deploy:
                yield {way: counts[way]["lost"] for way in WAYS}
