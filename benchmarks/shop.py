"""The requests that stock nginx and HAProxy lose in a release, also with plain Compose, or with a host."""

from __future__ import annotations

import shutil
import time
from collections import Counter

from benchmarks.orders import SICK, Answer, Events, Orders
from benchmarks.release_bed import PROJECTS, Bed
from benchmarks.shop_client import BUSY
from benchmarks.targets import Target
from benchmarks.workload import must
from overweave.lab import LabHost
from overweave.lab.faults import power_off, power_on
from overweave.lab.waiting import wait_for

WAYS = {
    "nginx": ("127.0.0.1:8001", "web"),
    "nginx, keepalive": ("127.0.0.1:8002", "web"),
    "nginx, fastcgi": ("127.0.0.1:8003", "php"),
    "HAProxy": ("127.0.0.1:8005", "web"),
    BUSY: ("127.0.0.1:8004", "web"),
}
PROXIES = ("shop-nginx-1", "shop-haproxy-1")
PLACES = ("--place=nginx=host1", "--place=haproxy=host1", "--place=web=host2", "--place=php=host2")
REPLICATED_PLACES = (*PLACES[:2], "--place=db=host1", "--place=web=host2,host3", "--place=php=host2,host3")
LOSS_SECONDS = 40
SLOW_SECONDS = 2


def measure_fleet(bed: Bed) -> list[Target]:
    """Run the proxies on the first host, the application on the second, and the database on the third."""
    bed.load_stock_image()
    with bed.open_project("shop") as project:

        def release(version: str, *options: str, status: int = 0) -> None:
            project.set_version(version)
            project.run("up", *options, status=status)

        release("one", *PLACES, "--place=db=host3")
        events: Events = {
            "update": (lambda: release("two"), "two"),
            "sick release": (lambda: release(SICK, status=5), "two"),
            "rollback": (lambda: project.run("rollback"), "one"),
            "drain": (lambda: project.run("drain", "host2", "--to=host3"), "one"),
        }
        counted = Orders(bed.workload.hosts[0], WAYS).measure_events(bed.backend, "one", events, PROXIES)
        project.run("drain", "host2", "--undo")
    answers = [answer for own in counted.values() for answer in own]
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
    orders, targets = Orders(edge, WAYS), []
    with bed.open_project("shop") as project:
        project.set_version("one")
        project.run("up", *REPLICATED_PLACES)
        with orders.send():
            for server in servers:
                orders.await_version("one")
                answers, seconds = _lose_host(orders, server)
                cells = (bed.backend, server.name, *orders.format_counts(answers))
                print(f"| {' | '.join(cells)} | sent after {seconds:.1f} s |", flush=True)
                targets.append(Target(f"{bed.backend}, trouble without {server.name}", 15, "s", seconds))
    return targets


def _lose_host(orders: Orders, server: LabHost) -> tuple[list[Answer], float]:
    """Leave a host without power for a while, and bring it back. Return the answers meanwhile, and how long
    after the loss the last order was sent that was lost or slow."""
    began = time.time()
    power_off(server)
    time.sleep(LOSS_SECONDS)
    answers = orders.collect(began, began + LOSS_SECONDS)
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
    Orders(host, WAYS).measure_events("plain Compose", "one", events, PROXIES)
    must(host, *compose, "down", "--volumes")
    return []
