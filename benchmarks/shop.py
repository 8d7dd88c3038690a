"""The requests that stock nginx and HAProxy lose in a release, also with plain Compose, or with a host."""

from __future__ import annotations

import contextlib
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from benchmarks import shop_client
from benchmarks.release_bed import PROJECTS, Bed
from benchmarks.shop_client import BUSY, LOST, SENT, TIMEOUT_SECONDS, WAYS
from benchmarks.targets import Target
from benchmarks.workload import must
from overweave.core.errors import DeadlineExceeded
from overweave.lab import LabHost
from overweave.lab.faults import power_off, power_on
from overweave.lab.waiting import wait_for

SICK = "sick"
"""The version that listens and answers, but fails its health check."""
PLACES = ("--place=nginx=host1", "--place=haproxy=host1", "--place=web=host2", "--place=php=host2")
REPLICATED_PLACES = (*PLACES[:2], "--place=db=host1", "--place=web=host2,host3", "--place=php=host2,host3")
LOSS_SECONDS = 40
SLOW_SECONDS = 2
ANSWERS = "/root/orders"


class Answer(NamedTuple):
    began: float
    seconds: float
    way: str
    text: str

    @property
    def is_lost(self) -> bool:
        return self.text.startswith(LOST)


def measure_fleet(bed: Bed) -> list[Target]:
    """Run the proxies on the first host, the application on the second, and the database on the third."""
    bed.load_stock_image()
    with bed.open_project("shop") as project:

        def release(version: str, *options: str, status: int = 0) -> None:
            project.set_version(version)
            project.run("up", *options, status=status)

        release("one", *PLACES, "--place=db=host3")
        events: dict[str, tuple[Callable[[], object], str]] = {
            "update": (lambda: release("two"), "two"),
            "sick release": (lambda: release(SICK, status=5), "two"),
            "rollback": (lambda: project.run("rollback"), "one"),
            "drain": (lambda: project.run("drain", "host2", "--to=host3"), "one"),
        }
        answers = _measure_events(bed.workload.hosts[0], bed.backend, events)
        project.run("drain", "host2", "--undo")
    lost = Counter(answer.way for answer in answers if answer.is_lost)
    sick = sum(answer.text == SICK for answer in answers)
    return [
        *(Target(f"{bed.backend}, lost by {way}", 0, "times", lost[way]) for way in WAYS if way != BUSY),
        Target(f"{bed.backend}, answered by the sick release", 0, "times", sick),
    ]


def measure_losses(bed: Bed) -> list[Target]:
    """Run the application on two hosts, and cut the power of each in turn, with no operator. HAProxy calls
    only one of them."""
    bed.load_stock_image()
    edge, *servers = bed.workload.hosts
    columns = ("backend", "lost host", *WAYS, "last lost or slow request")
    print(f"\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    targets = []
    with bed.open_project("shop") as project:
        project.set_version("one")
        project.run("up", *REPLICATED_PLACES)
        with _run_client(edge):
            for server in servers:
                _await_version(edge, "one")
                answers, seconds = _lose_host(edge, server)
                cells = (bed.backend, server.name, *[*_format_counts(answers)][: len(WAYS)])
                print(f"| {' | '.join(cells)} | sent after {seconds:.1f} s |", flush=True)
                targets.append(Target(f"{bed.backend}, trouble without {server.name}", 15, "s", seconds))
    return targets


def _lose_host(edge: LabHost, server: LabHost) -> tuple[list[Answer], float]:
    """Leave a host without power for a while, and bring it back. Return the answers meanwhile, and how long
    after the loss the last order was sent that was lost or slow."""
    began = time.time()
    power_off(server)
    time.sleep(LOSS_SECONDS)
    answers = _collect_answers(edge, began, began + LOSS_SECONDS)
    power_on(server)

    def has_healthy_replicas() -> bool:
        return len(server.run(("docker", "ps", "--quiet", "--filter=health=healthy")).stdout.split()) == 2

    wait_for(has_healthy_replicas, 180, f"the replicas on {server.name}")
    troubled = (a.began - began for a in answers if a.is_lost or a.seconds > SLOW_SECONDS)
    return answers, max(troubled, default=0)


def measure_compose(bed: Bed) -> list[Target]:
    """Run all on one host, with `docker compose up --wait`. A failed release is corrected at once."""
    bed.load_stock_image()
    host = bed.workload.hosts[0]
    shutil.copytree(PROJECTS / "shop", f"/proc/{host.pid}/root/root/shop")
    compose = ("docker", "compose", "--project-directory=/root/shop")

    def release(*versions: str) -> None:
        for version in versions:
            result = host.run(("env", f"VERSION={version}", *compose, "up", "--wait"), timeout=600)
            if result.ok == (version == SICK):
                raise SystemExit(
                    f"Compose ended with exit code {result.status} for {version}:\n{result.output}"
                )

    release("one")
    events = {
        "update": (lambda: release("two"), "two"),
        "sick release": (lambda: release(SICK, "two"), "two"),
        "rollback": (lambda: release("one"), "one"),
    }
    _measure_events(host, "plain Compose", events)
    must(host, *compose, "down", "--volumes")
    return []


def _measure_events(
    host: LabHost, setup: str, events: Mapping[str, tuple[Callable[[], object], str]]
) -> list[Answer]:
    """Print a row for each event, which has the version that must serve after it. Return all answers."""
    columns = ("setup", "event", "s", *WAYS, "sick answers", "slowest", "notes")
    print(f"\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    counted: list[Answer] = []
    with _run_client(host):
        _await_version(host, "one")
        for name, (cause, version) in events.items():
            began = time.time()
            cause()
            seconds, notes = time.time() - began, []
            try:
                _await_version(host, version)
            except DeadlineExceeded:
                notes.append("down until the proxies were restarted")
            answers = _collect_answers(host, began, time.time())
            if notes:
                must(host, "docker", "restart", "shop-nginx-1", "shop-haproxy-1")
                _await_version(host, version)
            cells = (setup, name, f"{seconds:.0f}", *_format_counts(answers))
            print(
                f"| {' | '.join(cells)} | {'; '.join((*notes, *_list_losses(answers, began)))} |", flush=True
            )
            counted += answers
    return counted


def _format_counts(answers: list[Answer]) -> Iterator[str]:
    for way in WAYS:
        own = [answer for answer in answers if answer.way == way]
        yield f"{sum(answer.is_lost for answer in own)} of {len(own)}"
    yield str(sum(answer.text == SICK for answer in answers))
    yield f"{max((answer.seconds for answer in answers if not answer.is_lost), default=0):.1f} s"


def _list_losses(answers: list[Answer], began: float) -> Iterator[str]:
    for reason in sorted({answer.text for answer in answers if answer.is_lost}):
        times = [answer.began - began for answer in answers if answer.text == reason]
        yield f"{reason} from {min(times):.1f} to {max(times):.1f} s"


@contextlib.contextmanager
def _run_client(host: LabHost) -> Iterator[None]:
    shutil.copy(shop_client.__file__, f"/proc/{host.pid}/root/root")
    Path(f"/proc/{host.pid}/root{ANSWERS}").write_text("")
    must(host, "systemd-run", "--unit=orders", "sh", "-c", f"exec python3 /root/shop_client.py >> {ANSWERS}")
    yield
    must(host, "systemctl", "stop", "orders")


def _read_answers(host: LabHost) -> list[Answer]:
    """Return the latest line of each order."""
    *lines, _ = Path(f"/proc/{host.pid}/root{ANSWERS}").read_text().split("\n")
    rows = {(row[0], row[2]): row for row in (line.split("|") for line in lines)}.values()
    return [Answer(float(began), float(seconds), way, text) for began, seconds, way, text in rows]


def _collect_answers(host: LabHost, began: float, ended: float) -> list[Answer]:
    """Wait for the answers to all orders that were sent between these times, and return them."""

    def read() -> list[Answer]:
        return [answer for answer in _read_answers(host) if began <= answer.began < ended]

    wait_for(lambda: all(answer.text != SENT for answer in read()), 3 * TIMEOUT_SECONDS, "the last answers")
    return read()


def _await_version(host: LabHost, version: str) -> None:
    """Wait until this version has given the last five answers of each way. Raises `DeadlineExceeded`."""
    since = time.time()

    def is_serving() -> bool:
        recent = [answer for answer in _read_answers(host) if answer.began > since and answer.text != SENT]
        return all([a.text for a in recent if a.way == way][-5:] == [version] * 5 for way in WAYS)

    wait_for(is_serving, 45, f"answers of version {version} through all proxies")
