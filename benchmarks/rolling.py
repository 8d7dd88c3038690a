"""Rolling updates, one after the other, of a swarm's service or of the replicas of a Compose service."""

from __future__ import annotations

import json
import os
import threading
from collections import Counter

from benchmarks.workload import SERVER, Workload, must

HEALTH = "netstat -ltn | grep -q :80"
SLOW_SERVER = f"sleep 1; {SERVER}"


def update_service(workload: Workload, done: threading.Event) -> Counter[str]:
    """Replace a service's tasks until it is ``done``, stopping first and starting first in turn."""
    manager, made = workload.hosts[0], Counter[str]()
    # Without IPVS, a virtual address really is unreachable.
    reached = ("--publish=8080:80",) if os.path.exists("/proc/net/ip_vs") else ("--endpoint-mode=dnsrr",)
    common = ("--quiet", "--no-resolve-image", "--update-monitor=1s")
    options = (*common, *reached, "--name=api", "--replicas=3", f"--network={workload.fleet.network.name}")
    must(
        manager, "docker", "service", "create", *options, workload.fleet.images.probe, "sh", "-c", SLOW_SERVER
    )
    while not done.is_set():
        order = ("stop-first", "start-first")[made.total() % 2]
        must(manager, "docker", "service", "update", *common, "--force", f"--update-order={order}", "api")
        made[f"{order} update of three tasks"] += 1
    return made


def update_replicas(workload: Workload, done: threading.Event) -> Counter[str]:
    """Recreate the replica of each host in turn until it is ``done``. All have the name shop-api-1."""
    service = {
        "image": workload.fleet.images.probe,
        "command": ["sh", "-c", SLOW_SERVER.replace("$", "$$")],
        "restart": "unless-stopped",
        "healthcheck": {"test": HEALTH, "interval": "2s"},
    }
    network = {"name": workload.fleet.network.name, "external": True}
    file = json.dumps({"services": {"api": service}, "networks": {"default": network}})
    recreate = 'printf %s "$1" | docker compose -p shop -f - up --wait --force-recreate'
    made = Counter[str]()
    while not done.wait(2):
        must(workload.hosts[made.total() % len(workload.hosts)], "sh", "-c", recreate, "sh", file)
        made["recreated replica"] += 1
    return made
