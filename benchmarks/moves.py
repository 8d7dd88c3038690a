"""What a move of data and the patching of a fleet cost their users.

The parts: `gap` moves PostgreSQL under a writer, beside a former revision; `files` is the tool's memory with
many files; `maintenance` counts the requests that `maintain-host` and plain reboots lose.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks import maintenance
from benchmarks.release_bed import Bed, Project
from benchmarks.targets import Target, conclude
from benchmarks.tools import install_revision, parse_revision
from benchmarks.workload import deployed, must, parser_of
from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

PARTS = ("gap", "files", "maintenance")
RATE = "50mbit"
VOLUME = "/var/lib/docker/volumes/ledger_data"
ROWS_PER_MEGABYTE = 3200
NOISE = " || ".join(f"md5((n * {factor} + {{salt}})::text)" for factor in (1, -1, 7, -7, 13))
"""With it, a row compresses to about a third."""
TABLE = (
    "create table ballast as select n, {noise} as noise, repeat('text ', 20) as words "
    "from generate_series(1, {rows}) n"
)
CHANGE = "update ballast set noise = {noise} where n % 10000 < 100"
"""1 % of the rows, in runs all over the table."""
FILE_COUNTS = (10_000, 100_000)


class Figures(NamedTuple):
    """The writer's longest gaps in seconds, and the share of the data that the way back has sent."""

    local_gap: float
    slow_gap: float
    share: float
    megabytes: float
    lost_rows: int


def main(words: Sequence[str]) -> int:
    wanted, targets = _parse_arguments(words), list[Target]()
    parts = wanted.only or PARTS
    if "gap" in parts or "files" in parts:
        with _open_ledger(wanted, None) as project:
            ours = _measure_moves(project, wanted.megabytes, "working tree") if "gap" in parts else None
            targets += _measure_memory(project) if "files" in parts else ()
        if ours:
            with _open_ledger(wanted, install_revision(wanted.against)) as project:
                former = _measure_moves(project, wanted.megabytes, wanted.against[:8])
            targets += (
                Target("the longest gap at 50 Mbit/s", 0.1, "x", ours.slow_gap / former.slow_gap),
                Target("the longest gap on the local link", 0.5, "x", ours.local_gap / former.local_gap),
                Target("bytes for the way back", 5, "%", 100 * ours.share),
                Target("the tool's memory", 150, "MB", ours.megabytes),
                Target("lost rows", 0, "times", ours.lost_rows),
            )
    if "maintenance" in parts:
        targets += maintenance.compare_with_reboots(wanted.subnet, wanted.backend)
    return conclude(*targets)


def _parse_arguments(words: Sequence[str]) -> argparse.Namespace:
    parser = parser_of("moves", __doc__)
    parser.add_argument("--only", choices=PARTS, action="append", help="measure only this; may be repeated")
    parser.add_argument("--against", type=parse_revision, default="3113de0b", help="default: %(default)s")
    parser.add_argument("--megabytes", type=int, default=1000, help="of the table (default: %(default)s)")
    parser.add_argument("--backend", default="swarm", help="default: %(default)s")
    return parser.parse_args(words)


@contextlib.contextmanager
def _open_ledger(wanted: argparse.Namespace, checkout: Path | None) -> Iterator[Project]:
    with deployed(3, wanted.subnet, "--backend", wanted.backend, checkout=checkout) as workload:
        (bed := Bed(workload, wanted.backend, checkout, 1)).load_stock_image()
        with bed.open_project("ledger") as project:
            project.run("up", "--place=writer=host1", "--place=db=host2")
            yield project


def _ask_database(host: LabHost, statement: str) -> str:
    words = ("docker", "exec", "ledger-db-1", "psql", "-h", "127.0.0.1", "-U", "postgres", "-Atc", statement)
    if not (result := host.run(words, timeout=600)).ok:
        raise SystemExit(result.output)
    return result.stdout


def _read_rows(edge: LabHost) -> list[int]:
    return [int(word) for word in must(edge, "docker", "logs", "ledger-writer-1").split()]


def _measure_moves(project: Project, megabytes: int, name: str) -> Figures:
    edge, one, other = project.bed.workload.hosts
    table = TABLE.format(noise=NOISE.format(salt=0), rows=megabytes * ROWS_PER_MEGABYTE)
    for statement in (table, "vacuum freeze", "checkpoint"):
        _ask_database(one, statement)
    size = int(must(one, "du", "-sB1", VOLUME).split()[0])
    local_gap, _, memory = _move_database(project, other)
    _ask_database(other, CHANGE.format(noise=NOISE.format(salt=0.5)))
    back_gap, sent, _ = _move_database(project, one)
    must(other, "docker", "volume", "rm", "ledger_data")
    with _slow_down_link(project.bed.workload.hosts):
        slow_gap, _, _ = _move_database(project, other)
    acknowledged = _read_rows(edge)
    stored = {*map(int, _ask_database(other, "select number from entries").split())}
    figures = Figures(local_gap, slow_gap, sent / size, memory, len({*acknowledged} - stored))
    print(
        f"{name}, {size >> 20} MB: gaps of {local_gap:.1f} s on the local link, {slow_gap:.1f} s at "
        f"50 Mbit/s and {back_gap:.1f} s on the way back, which has sent {sent / 2**20:.1f} MB; "
        f"{memory:.0f} MB of memory; {figures.lost_rows} of {len(acknowledged)} rows lost",
        flush=True,
    )
    return figures


def _move_database(project: Project, target: LabHost) -> tuple[float, int, float]:
    """Return the writer's longest gap, the bytes of the link's busier direction, and the tool's megabytes."""
    edge, began = project.bed.workload.hosts[0], time.time()
    before = _count_bytes(edge)
    moved = project.run("up", "--move-data", f"--place=db={target.name}")
    sent = max(now - then for now, then in zip(_count_bytes(edge), before, strict=True))
    ended = time.time()
    wait_for(lambda: _read_rows(edge)[-1] / 1e6 > ended, 700, "a row after the move")
    times = [began, *(row / 1e6 for row in _read_rows(edge) if row / 1e6 > began)]
    return max(later - earlier for earlier, later in itertools.pairwise(times)), sent, moved.megabytes


def _find_route(host: LabHost) -> dict[str, str]:
    """Return this machine's route to a host, with its ``dev`` and ``prefsrc``."""
    route: dict[str, str] = json.loads(subprocess.check_output(("ip", "-j", "route", "get", host.address)))[0]
    return route


def _count_bytes(host: LabHost) -> list[int]:
    """Return the bytes that this machine has sent to the lab's hosts, and got from them."""
    (link,) = json.loads(
        subprocess.check_output(("ip", "-j", "-s", "link", "show", _find_route(host)["dev"]))
    )
    return [link["stats64"][way]["bytes"] for way in ("tx", "rx")]


@contextlib.contextmanager
def _slow_down_link(hosts: Sequence[LabHost]) -> Iterator[None]:
    """Limit both directions between this machine and the hosts, and leave the traffic among those alone."""
    route = _find_route(hosts[0])
    bucket = ("tbf", "rate", RATE, "burst", "128k", "latency", "50ms")
    subprocess.run(("tc", "qdisc", "add", "dev", route["dev"], "root", *bucket), check=True)
    lines = (
        "qdisc add dev eth0 root handle 1: htb",
        f"class add dev eth0 parent 1: classid 1:1 htb rate {RATE} quantum 60000",
        f"filter add dev eth0 parent 1: protocol ip u32 match ip dst {route['prefsrc']} flowid 1:1",
    )
    for host, line in itertools.product(hosts, lines):
        must(host, "tc", *line.split())
    yield
    subprocess.run(("tc", "qdisc", "del", "dev", route["dev"], "root"), check=True)
    for host in hosts:
        must(host, "tc", "qdisc", "del", "dev", "eth0", "root")


def _measure_memory(project: Project) -> Iterator[Target]:
    hosts = project.bed.workload.hosts[1:]
    source, target = sorted(hosts, key=lambda host: not host.run(("docker", "inspect", "ledger-db-1")).ok)
    _ask_database(source, "drop table if exists ballast")
    for count in FILE_COUNTS:
        fill = f"cd {VOLUME}/_data; mkdir {count}; cd {count}; seq {count} | split -l 1 -a 6"
        must(source, "sh", "-ec", fill)
        gap, _, memory = _move_database(project, target)
        print(f"{count} more files: a gap of {gap:.1f} s, and {memory:.0f} MB of memory", flush=True)
        yield Target(f"the tool's memory with {count} more files", 150, "MB", memory)
        source, target = target, source
