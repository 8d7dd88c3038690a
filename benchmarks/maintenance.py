"""The requests that a visitor loses while hosts are rebooted in turn, plainly and by `maintain-host`."""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml

from benchmarks import bed
from benchmarks.release_bed import Bed
from benchmarks.shop import PLACES
from benchmarks.targets import Target
from benchmarks.workload import ENGINE, Workload, must
from overweave.inventory.load import load_fleet
from overweave.lab import Lab, LabHost, faults
from overweave.lab.waiting import wait_for

FIRMWARE_SECONDS = 20
"""A lab host boots at once. So it stays off for as long as a quick machine takes to reach its kernel."""
ANSWERS, SERVED = "/root/answers", "200"
VISITOR = """\
while sleep 0.25; do
  curl -so /dev/null -m 3 -d order -w '%{{http_code}}\\n' http://{address}:8001/ &
done >> {file}
"""


def compare_with_reboots(subnet: str, backend: str) -> list[Target]:
    """Run nginx on the first host, the application on the second, and PostgreSQL on the third. The visitor is
    on a fourth, outside the fleet."""
    with bed.hosts(4, subnet, ENGINE) as (_, inventory):
        *hosts, visitor = Lab.load(bed.NAME).hosts
        wanted = yaml.safe_load(inventory.read_text())
        wanted["hosts"] = dict(list(wanted["hosts"].items())[:-1])
        inventory.write_text(yaml.safe_dump(wanted))
        workload = Workload(load_fleet(inventory), inventory, tuple(hosts))
        workload.must("deploy-overlay", "--yes", "--backend", backend)
        (shop := Bed(workload, backend, None, 1)).load_stock_image()
        with shop.open_project("shop") as project:
            project.set_version("one")
            project.run("up", *PLACES, "--place=db=host3")
            script = VISITOR.format(address=hosts[0].address, file=ANSWERS)
            Path(f"/proc/{visitor.pid}/root/root/visitor").write_text(script)
            must(visitor, "touch", ANSWERS)
            must(visitor, "systemd-run", "--unit=visitor", "sh", "/root/visitor")
            with _count_losses(visitor, "maintain-host") as ours:
                _maintain_hosts(workload)
            with _count_losses(visitor, "plain reboots") as plain:
                for host in hosts:
                    must(host, "systemd-run", "--on-active=1", "systemctl", "reboot")
                    wait_for(lambda host=host: not host.running, 120, "the reboot")  # type: ignore[misc]
                    _boot_host(host)
                    _await_answers(visitor)
    return [
        Target("requests that maintain-host loses, against plain reboots", 1, "x", len(ours) / len(plain))
    ]


def _boot_host(host: LabHost) -> None:
    time.sleep(FIRMWARE_SECONDS)
    faults.power_on(host)


def _maintain_hosts(workload: Workload) -> None:
    with ThreadPoolExecutor() as pool:
        run = pool.submit(workload.fab, "runbook.maintain-host", "all", "--move-data", "--run=true", "--yes")
        while not run.done():
            wait_for(lambda: run.done() or not all(host.running for host in workload.hosts), 900, "a reboot")
            for host in (host for host in workload.hosts if not host.running):
                _boot_host(host)
    if (done := run.result()).status:
        sys.exit(f"maintain-host ended with exit code {done.status}:\n{done.err}{done.out}")


def _read_answers(visitor: LabHost) -> Sequence[str]:
    return Path(f"/proc/{visitor.pid}/root{ANSWERS}").read_text().split()


def _await_answers(visitor: LabHost) -> None:
    """Wait until the last five seconds have lost nothing."""
    before = len(_read_answers(visitor))
    wait_for(lambda: _read_answers(visitor)[before:][-20:] == [SERVED] * 20, 700, "answers")


@contextlib.contextmanager
def _count_losses(visitor: LabHost, name: str) -> Iterator[list[str]]:
    """Yield a list that gets the requests which were lost during the block, and print their number."""
    _await_answers(visitor)
    before, began, lost = len(_read_answers(visitor)), time.monotonic(), list[str]()
    yield lost
    _await_answers(visitor)
    answers = _read_answers(visitor)[before:]
    lost += (answer for answer in answers if answer != SERVED)
    print(
        f"{name}: {len(lost)} of {len(answers)} requests lost in {time.monotonic() - began:.0f} s", flush=True
    )
