"""How soon Traefik routes to a new container through the fleet socket, and what a large fleet costs.

The 2,000 containers and the burst are descriptions that go to the server as a monitor's would.
"""

from __future__ import annotations

import contextlib
import json
import socket
import time
from collections.abc import Sequence
from datetime import datetime
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from benchmarks.targets import Target, conclude
from benchmarks.workload import Workload, deployed, must, parser_of, usage
from overweave.agent.model.shared_containers import (
    API_SOCKET,
    ENDPOINT_FIELDS,
    FEED_SOCKET,
    SET,
    SharedContainer,
    identify_network,
)
from overweave.lab import LabHost
from overweave.lab.program_image import create_program_image

MANY, BURST, PAUSE_SECONDS = 2000, 100, 3
"""Traefik applies a change at once only if the last one was over 2 s ago."""


def main(words: Sequence[str]) -> int:
    parser = parser_of("proxy", __doc__)
    parser.add_argument("traefik", type=Path, help="the program, for example from conda-forge")
    parser.add_argument("--runs", type=int, default=5, help="of each (default: %(default)s)")
    wanted = parser.parse_args(words)
    with deployed(3, wanted.subnet, "--backend", "routed") as workload:
        edge, other, _ = workload.hosts
        workload.inventory.write_text(workload.inventory.read_text() + "monitor: {fleet_socket: true}\n")
        workload.must("deploy-overlay", "--yes")
        create_program_image(edge, wanted.traefik, workload.fleet.images.probe, "traefik")
        options = ("--network=overweave", "--publish=80:80", f"--volume={API_SOCKET}:/var/run/docker.sock")
        must(
            edge,
            "docker",
            "run",
            "--detach",
            *options,
            "traefik",
            "--providers.docker.exposedByDefault=false",
            "--global.checkNewVersion=false",
        )
        _measure_start(workload, other, "first")
        starts = [
            [_measure_start(workload, host, f"{host.name}-{run}") for host in (edge, other)]
            for run in range(wanted.runs)
        ]
        local, remote = map(median, zip(*starts, strict=True))
        print(f"from a start to its route: local {local:.2f} s, remote {remote:.2f} s", flush=True)
        _measure_burst(workload, range(MANY))
        burst = median(
            _measure_burst(workload, range(MANY + run * BURST, MANY + (run + 1) * BURST)) for run in range(3)
        )
        memory = usage(edge, "overweave-socket.service").peak_megabytes
    return conclude(
        Target("a remote container's route, later than a local one's", 0.2, "s", remote - local),
        Target(f"the server with {MANY} containers", 50, "MB", memory),
        Target(f"{BURST} more starts, until the last is routed", 3, "s", burst),
    )


def _make_labels(name: str) -> dict[str, str]:
    return {"traefik.enable": "true", f"traefik.http.routers.{name}.rule": f"Host(`{name}`)"}


def _await_route(edge: LabHost, name: str) -> float:
    """Return the time at which the name is first served."""
    deadline = time.time() + 120
    while time.time() < deadline:
        with (
            contextlib.suppress(OSError),
            contextlib.closing(HTTPConnection(edge.address, timeout=5)) as http,
        ):
            http.request("GET", "/hostname", headers={"Host": name})
            if http.getresponse().status == 200:
                return time.time()
        time.sleep(0.02)
    raise SystemExit(f"{name} got no route")


def _measure_start(workload: Workload, host: LabHost, name: str) -> float:
    labels = (f"--label={key}={value}" for key, value in _make_labels(name).items())
    time.sleep(PAUSE_SECONDS)
    must(
        host,
        "docker",
        "run",
        "--detach",
        f"--name={name}",
        "--network=overweave",
        "--expose=80",
        *labels,
        workload.fleet.images.probe,
        "httpd",
        "-fh",
        "/etc",
    )
    served = _await_route(workload.hosts[0], name)
    return (
        served
        - datetime.fromisoformat(
            must(host, "docker", "inspect", "-f", "{{.State.StartedAt}}", name).strip()
        ).timestamp()
    )


def _measure_burst(workload: Workload, numbers: range) -> float:
    """Announce containers that all have the address of a real one, each with a router of its own."""
    edge, other, _ = workload.hosts
    real, network = json.loads(must(other, "docker", "inspect", "first", "overweave"))
    endpoints = {
        identify_network(network): {
            key: real["NetworkSettings"]["Networks"]["overweave"][key] for key in ENDPOINT_FIELDS
        }
    }
    of_compose = {f"com.docker.compose.label-{number}": "x" * 25 for number in range(10)}
    containers = (
        SharedContainer(
            f"{n:064x}",
            f"/c{n}",
            "app",
            of_compose | _make_labels(f"c{n}"),
            "running",
            "",
            "overweave",
            {"80/tcp": None},
            endpoints,
        )
        for n in numbers
    )
    time.sleep(2 * PAUSE_SECONDS)
    started = time.time()
    with socket.socket(socket.AF_UNIX) as feed:
        feed.connect(f"/proc/{edge.pid}/root{FEED_SOCKET}")
        feed.sendall(
            "".join(f"{json.dumps([other.name, SET, container])}\n" for container in containers).encode()
        )
    return _await_route(edge, f"c{numbers[-1]}") - started
