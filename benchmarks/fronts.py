"""Whether it helps to hold a port that several hosts publish, behind keepalived and behind balancers."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from ipaddress import ip_address
from string import Template

from benchmarks.orders import Orders
from benchmarks.release_bed import Bed, Project
from benchmarks.stock_image import EDGE
from benchmarks.targets import Target

PORTS = {"nginx": 8001, "HAProxy": 8002, "HAProxy, redispatch": 8003, "Caddy": 8004, "Caddy, patient": 8005}
PLACES = (
    *(f"--place={name}=host1,host2" for name in ("web", "keepalived")),
    *(f"--place={name}=host3" for name in ("nginx", "haproxy", "caddy")),
)
START_SECONDS = (0, 8)


def measure_updates(bed: Bed) -> list[Target]:
    """Update a server on two hosts, with and without holds, while the third sends orders."""
    bed.load_stock_image(EDGE)
    first, second, visitor = bed.workload.hosts
    floating = ip_address(visitor.address) + 100
    ways = {"keepalived": f"{floating}:80"} | {way: f"127.0.0.1:{port}" for way, port in PORTS.items()}
    orders = Orders(visitor, {way: (address, "web") for way, address in ways.items()})
    addresses = {"FIRST": first.address, "SECOND": second.address, "FLOATING": floating}
    with bed.open_project("fronts") as project:
        for path in project.folder.iterdir():
            if path.suffix != ".yaml":
                path.write_text(Template(path.read_text()).substitute(addresses))
        _release(project, "one", 0, is_held=True)
        events: dict[str, tuple[Callable[[], object], str]] = {}
        for seconds in START_SECONDS:
            for is_held, name in ((True, "held"), (False, "not held")):
                version = f"v{len(events)}"
                release = partial(_release, project, version, seconds, is_held=is_held)
                events[f"a start of {seconds} s, {name}"] = release, version
        orders.measure_events(bed.backend, "one", events)
    return []


def _release(project: Project, version: str, seconds: int, *, is_held: bool) -> None:
    (project.folder / ".env").write_text(f"VERSION={version}\nSTART_SECONDS={seconds}\n")
    inventory = project.bed.workload.inventory
    fleet = inventory.read_text()
    entry = {"file": str(project.folder / "compose.yaml"), "holds": is_held}
    inventory.write_text(f"{fleet}compose: {json.dumps([entry])}\n")
    project.run("up", *PLACES)
    inventory.write_text(fleet)
