"""How long the tasks take that change a deployed fleet of three hosts, each once and with its proof."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.workload import ENGINE, Workload, deployed, parser_of
from overweave.lab.recipe import DEFAULT_ENGINE

THREE = ("-H", "host1,host2,host3")


def main(words: Sequence[str]) -> int:
    subnet = parser_of("day-two", __doc__).parse_args(words).subnet
    for engine in (ENGINE, DEFAULT_ENGINE):
        with deployed(4, subnet, *THREE, engine=engine) as workload:
            print(f"engine {engine}")
            time_task(workload, "add-host", "host4", "--yes")
            time_task(workload, "remove-host", "host4", "--yes")
            workload.must("add-host", "host4", "--yes")
            workload.hosts[-1].kill()
            time_task(workload, "remove-host", "host4", "--dead", "--yes")
            if engine == DEFAULT_ENGINE:
                time_store(workload)
            time_task(workload, "destroy-overlay", "--yes", *THREE)
    return 0


def time_store(workload: Workload) -> None:
    with tempfile.TemporaryDirectory() as folder:
        backup = str(Path(folder, "store.tar"))
        time_task(workload, "store-backup", backup, *THREE)
        time_task(workload, "store-restore", backup, "--yes", *THREE)
    time_task(workload, "migrate", "--to", "swarm", "--yes", *THREE)
    time_task(workload, "migrate", "--finish", "--yes", *THREE)


def time_task(workload: Workload, *words: str) -> None:
    print(f"{workload.must(*words).seconds:6.1f} s  {' '.join(words)}", flush=True)
