"""The orders that a shop loses in its daily changes, if none of its services can run twice."""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from benchmarks.orders import Events, Orders
from benchmarks.release_bed import PROJECTS, Bed
from benchmarks.stock_image import EDGE
from benchmarks.targets import Target
from benchmarks.workload import must
from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

PORTS = {"nginx": 8001, "HAProxy": 8002, "HAProxy, check": 8003, "Caddy": 8004, "Caddy, patient": 8005}
PATIENT = ("nginx", "Caddy, patient")
"""The proxies that wait for a minute, and so must lose nothing."""
PROXIES = {"nginx": "nginx.conf", "haproxy": "haproxy.cfg", "caddy": "Caddyfile"}
TYPO = "listen 80 {{\n}\n"
"""None of the proxies takes this."""
FOLDER = "/root/vendor"


@dataclass
class Shop:
    """The project's files. ``deploy`` applies them, and learns whether they are broken."""

    folder: Path
    deploy: Callable[[bool], object]
    variables: dict[str, str] = field(default_factory=dict)

    def change(self, is_broken: bool = False, **variables: str) -> None:
        """Deploy some variables. Broken ones are corrected in the files afterwards."""
        self.variables.update({} if is_broken else variables)
        self._write_variables(self.variables | variables)
        self.deploy(is_broken)
        self._write_variables(self.variables)

    def edit_proxies(self, line: str) -> None:
        former = {path: path.read_text() for path in map(self.folder.joinpath, PROXIES.values())}
        for path, text in former.items():
            path.write_text(text + line)
        self.change(line == TYPO, SETTINGS="typo" if line == TYPO else "edited")
        for path, text in former.items() if line == TYPO else ():
            path.write_text(text)

    def _write_variables(self, variables: dict[str, str]) -> None:
        (self.folder / ".env").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))


def _list_events(
    shop: Shop, roll_back: Callable[[], object], restart: Callable[[], object], correct: Callable[[], object]
) -> Events:
    """Return the events. ``correct`` deploys the corrected files after a broken change."""

    def go_back() -> None:
        shop.variables["VERSION"] = "one"
        roll_back()

    def fail(change: Callable[[], None]) -> None:
        change()
        correct()

    causes: dict[str, Callable[[], object]] = {
        "its rollback": go_back,
        "a release that throws": partial(fail, lambda: shop.change(True, VERSION="throws")),
        "a release that exits": partial(fail, lambda: shop.change(True, VERSION="exits")),
        "an edit of the proxies": lambda: shop.edit_proxies("# edited\n"),
        "a typo in the proxies": partial(fail, lambda: shop.edit_proxies(TYPO)),
        "a restart of the database": restart,
        "an update of the database": lambda: shop.change(DATABASE="two"),
    }
    release = {"a release": (lambda: shop.change(VERSION="two"), "two")}
    return release | {name: (cause, "one") for name, cause in causes.items()}


def _prepare_orders(bed: Bed) -> Orders:
    """Return the orders that the third host sends to the proxies on the first."""
    bed.load_stock_image(EDGE)
    edge, _, visitor = bed.workload.hosts
    return Orders(visitor, {way: (f"{edge.address}:{port}", "web") for way, port in PORTS.items()})


def measure_fleet(bed: Bed) -> list[Target]:
    """Run the proxies on the first host, the application on the second, and the database on the third."""
    orders = _prepare_orders(bed)
    places = *(f"--place={name}=host1" for name in PROXIES), "--place=web=host2", "--place=db=host3"
    with bed.open_project("vendor") as project:
        shop = Shop(project.folder, lambda is_broken: project.run("up", *places, status=5 * is_broken))
        shop.change(VERSION="one", SETTINGS="first", DATABASE="one")
        rollback, restart = partial(project.run, "rollback"), partial(project.run, "restart", "db")
        move = partial(project.run, "up", "--place=db=host1", "--move-data")
        events = dict(_list_events(shop, rollback, restart, lambda: None))
        events["a move of the database"] = move, "one"
        counted = orders.measure_events(bed.backend, "one", events)
    lost = [answer.way for answers in counted.values() for answer in answers if answer.is_lost]
    return [
        Target(f"{bed.backend}, a vendor's shop, lost by {w}", 0, "times", lost.count(w)) for w in PATIENT
    ]


@contextlib.contextmanager
def _open_shop(host: LabHost, orders: Orders, deploy: Callable[[], object], *layers: str) -> Iterator[Shop]:
    """Yield the shop on a host, for a tool that undoes nothing. Its user notices the first lost order."""

    def deploy_and_watch(is_broken: bool) -> None:
        began = time.time()
        deploy()
        if is_broken:
            wait_for(lambda: any(answer.is_lost for answer in orders.read(began)), 60, "a lost order")

    folder = Path(f"/proc/{host.pid}/root{FOLDER}")
    for layer in layers:
        shutil.copytree(PROJECTS / layer, folder, dirs_exist_ok=True)
    shop = Shop(folder, deploy_and_watch)
    shop.change(VERSION="one", SETTINGS="first", DATABASE="one")
    yield shop
    shutil.rmtree(folder)


def measure_compose(bed: Bed) -> list[Target]:
    """Run all on one host, with `docker compose up --detach`."""
    orders, host = _prepare_orders(bed), bed.workload.hosts[0]
    compose = partial(must, host, "docker", "compose", f"--project-directory={FOLDER}")
    with _open_shop(host, orders, partial(compose, "up", "--detach"), "vendor") as shop:
        events = _list_events(shop, shop.change, partial(compose, "restart", "db"), shop.change)
        orders.measure_events("plain Compose", "one", events)
        compose("down", "--volumes")
    return []


def measure_stack(bed: Bed) -> list[Target]:
    """Run the services as a stack of the swarm, on the same hosts as Overweave does."""
    if bed.backend != "swarm":
        return []
    orders, host = _prepare_orders(bed), bed.workload.hosts[0]
    on_manager = partial(must, host, "sh", "-ec")

    def deploy() -> None:
        files = "--compose-file compose.yaml --compose-file stack.yaml"
        on_manager(f"cd {FOLDER}; set -a; . ./.env; docker stack deploy --resolve-image never {files} stack")

    def await_updates() -> None:
        states = "docker service inspect -f '{{json .UpdateStatus}}' $(docker stack services -q stack)"
        time.sleep(1)
        wait_for(lambda: '"updating"' not in on_manager(states), 120, "the end of the stack's updates")

    def settle(cause: Callable[[], object]) -> None:
        cause()
        await_updates()

    # A task mounts its file on its own host.
    shutil.copytree(PROJECTS / "vendor", f"/proc/{bed.workload.hosts[1].pid}/root{FOLDER}")
    with _open_shop(host, orders, deploy, "vendor", "vendor/stack") as shop:
        restart = partial(on_manager, "docker service update --detach --force stack_db")
        events = _list_events(shop, shop.change, restart, shop.change)
        settled = {name: (partial(settle, cause), version) for name, (cause, version) in events.items()}
        orders.measure_events("docker stack deploy", "one", settled)
        on_manager("docker stack rm --detach=false stack")
    return []
