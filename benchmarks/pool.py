"""How soon pgbouncer, with its default settings, follows a database that has moved to another host."""

from __future__ import annotations

from datetime import datetime

from benchmarks.release_bed import Bed
from benchmarks.targets import Target
from benchmarks.workload import must
from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

PATIENCE_SECONDS = 700
"""A swarm's names have a TTL of 600 s."""


def measure_moves(bed: Bed) -> list[Target]:
    bed.load_stock_image()
    edge, *others = bed.workload.hosts
    delays = []
    with bed.open_project("pool") as project:
        project.run("up", "--place=pgbouncer=host1", "--place=client=host1", "--place=db=host2")
        _await_answer(edge, _read_start(others[0]))
        for turn in range(bed.runs):
            source, target = others[turn % 2], others[1 - turn % 2]
            project.run("up", "--move-data", f"--place=db={target.name}")
            delays.append(_await_answer(edge, _read_start(target)))
            must(source, "docker", "volume", "rm", "pool_data")
    print(f"\n{bed.backend}, pgbouncer answers after {', '.join(f'{s:.1f}' for s in delays)} s", flush=True)
    return [
        Target(f"{bed.backend}, from a moved database's start to pgbouncer's answer", 15, "s", max(delays))
    ]


def _read_start(host: LabHost) -> str:
    container = must(host, "docker", "ps", "--quiet", "--filter=name=pool-db-").strip()
    return must(host, "docker", "inspect", "-f", "{{.State.StartedAt}}", container).strip()


def _await_answer(edge: LabHost, since: str) -> float:
    """Return the seconds from that time until the client's first answer."""

    def read_log() -> list[str]:
        return must(edge, "docker", "logs", "--timestamps", f"--since={since}", "pool-client-1").split()

    wait_for(lambda: bool(read_log()), PATIENCE_SECONDS, "an answer through pgbouncer")
    return (datetime.fromisoformat(read_log()[0]) - datetime.fromisoformat(since)).total_seconds()
