"""The requests that an update, a failed release, a rollback and a drain lose, and what an update costs.

The parts: `stock` has Debian's nginx and HAProxy, `compose` the same with plain Compose on one host,
`loss` the same while a replica's host has no power, `pgbouncer` a database that moves, `clients` an update
among 10 and 100 containers, and `traefik` Traefik and clients that look a name up for each request.

Services that can't run twice, so that their callers wait: `vendor` has a shop's daily changes behind nginx,
HAProxy and Caddy, `vendor-compose` the same with plain Compose, and `vendor-stack` with `docker stack deploy`
(on the swarm only). `fronts` updates a port that two hosts publish, behind keepalived and behind balancers.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from benchmarks import crowd, fronts, pool, shop, vendor
from benchmarks.release_bed import Bed
from benchmarks.site import BROKEN, count_answers, start_clients, write_site
from benchmarks.site_client import WAYS
from benchmarks.targets import Target, conclude
from benchmarks.tools import install_revision, parse_revision
from benchmarks.workload import deployed, must, parser_of
from overweave.lab.program_image import create_program_image

LAYOUTS = {"1": (1, "host2"), "2 x 2": (2, "host2,host3")}
"""The replicas on each host, and the hosts."""
PARTS: dict[str, Callable[[Bed], list[Target]]] = {
    "stock": shop.measure_fleet,
    "loss": shop.measure_losses,
    "compose": shop.measure_compose,
    "pgbouncer": pool.measure_moves,
    "clients": crowd.measure_updates,
    "vendor": vendor.measure_fleet,
    "vendor-compose": vendor.measure_compose,
    "vendor-stack": vendor.measure_stack,
    "fronts": fronts.measure_updates,
}


def main(words: Sequence[str]) -> int:
    wanted = _parse_arguments(words)
    parts = PARTS | ({"traefik": partial(_measure_traefik, wanted.traefik)} if wanted.traefik else {})
    checkout = install_revision(wanted.revision) if wanted.revision else None
    names, targets = list(dict.fromkeys(wanted.only or parts)), []
    for backend in wanted.backends.split(","):
        with deployed(3, wanted.subnet, "--backend", backend, checkout=checkout) as workload:
            bed = Bed(workload, backend, checkout, wanted.runs)
            targets += [target for name in names for target in parts[name](bed)]
        # Plain Compose has no backend.
        if not (names := [name for name in names if not name.endswith("compose")]):
            break
    return conclude(*targets) if targets else 0


def _parse_arguments(words: Sequence[str]) -> argparse.Namespace:
    parser = parser_of("releases", __doc__)
    parser.add_argument("traefik", type=Path, nargs="?", help="the program, for example from conda-forge")
    parser.add_argument("--backends", default="routed,swarm", help="default: %(default)s")
    parser.add_argument(
        "--only", choices=(*PARTS, "traefik"), action="append", help="measure only this; may be repeated"
    )
    parser.add_argument("--runs", type=int, default=3, help="of pgbouncer and clients (default: %(default)s)")
    parser.add_argument("--revision", type=parse_revision, help="measure this in place of the working tree")
    wanted = parser.parse_args(words)
    if "traefik" in (wanted.only or ()) and not wanted.traefik:
        parser.error("--only traefik needs the program, as in `scripts/bench releases ./traefik`")
    return wanted


def _measure_traefik(program: Path, bed: Bed) -> list[Target]:
    """Print a row for each run. Only those that start first have a target."""
    edge, image, lost = bed.workload.hosts[0], bed.workload.fleet.images.probe, dict.fromkeys(WAYS, 0)
    create_program_image(edge, program, image, "traefik")
    print(f"\n| backend | replicas | run | s | {' | '.join(WAYS)} |\n{'|---' * (4 + len(WAYS))}|")
    with bed.open_project("site") as project:
        write = partial(write_site, project.folder, image)
        for number, (layout, (replicas, hosts)) in enumerate(LAYOUTS.items()):
            deploy = {"replicas": replicas}
            write(f"{layout} first", deploy)
            project.run("up", f"--place=web={hosts}", "--fleet-socket=proxy")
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
                    done = project.run(task, status=status)
                cells = " | ".join(f"{counts[way]['lost']} of {counts[way].total()}" for way in WAYS)
                print(f"| {bed.backend} | {layout} | {name} | {done.seconds:.0f} | {cells} |", flush=True)
                if settings is deploy:
                    lost = {way: lost[way] + counts[way]["lost"] for way in WAYS}
        must(edge, "systemctl", "stop", "client")
    return [Target(f"{bed.backend}, lost by {way}", 0, "times", count) for way, count in lost.items()]
