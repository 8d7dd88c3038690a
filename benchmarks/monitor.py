"""What the monitor costs on three hosts with many containers each, and how soon it turns red."""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.targets import Target, conclude
from benchmarks.tools import install_revision
from benchmarks.workload import Workload, deployed, is_healthy, journal, must, parser_of, usage
from overweave.agent.check.survey import YOUNG_SECONDS
from overweave.agent.monitor.rounds import INTERVAL_SECONDS
from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

HOSTS, SCRAPE_SECONDS = 3, 15
INSIDE = "nsenter --net=$(docker inspect -f '{{.NetworkSettings.SandboxKey}}' host1-0)"
RULES = {
    "VXLAN is dropped": "iptables -%s INPUT -p udp --dport 4789 -j DROP",
    "large packets are lost": "iptables -%s OUTPUT -p udp --dport 4789 -m length --length 1400: -j DROP",
    "no egress": "iptables -%s DOCKER-USER -i docker_gwbridge -j DROP",
    "one container has no resolver": f"{INSIDE} iptables -%s INPUT -d 127.0.0.11 -j DROP",
    "the host is cut off": "iptables -%s INPUT ! -i lo -j DROP",
}
ENGINE = "kill -%s $(systemctl show --property=MainPID --value docker.service)"
FAULTS = {"the engine hangs": (ENGINE % "STOP", ENGINE % "CONT")}
FAULTS |= {name: (rule % "I", rule % "D") for name, rule in RULES.items()}
"""Each with the script that makes it on the first host, and the one that ends it. The cut comes last,
because a swarm may take minutes to recover from it."""


def main(words: Sequence[str]) -> int:
    parser = parser_of("monitor", __doc__)
    parser.add_argument("--containers", type=int, default=50, help="on each host (default: %(default)s)")
    parser.add_argument("--seconds", type=int, default=120, help="to measure its cost (default: %(default)s)")
    parser.add_argument(
        "--against", metavar="REVISION", help="only compare its cost with this commit's, on a project of `up`"
    )
    wanted = parser.parse_args(words)
    if wanted.against:
        return _compare_costs(wanted.subnet, wanted.against, wanted.containers, wanted.seconds)
    with deployed(HOSTS, wanted.subnet, "--monitor") as workload:
        workload.start(range(wanted.containers))
        time.sleep(YOUNG_SECONDS + INTERVAL_SECONDS)
        workload.wait_until_healthy()
        share = _share_of_a_core(workload.hosts, wanted.seconds)
        print(f"{share:.2f} % of a core with {wanted.containers} containers", flush=True)
        delays = {}
        for name, (make, end) in FAULTS.items():
            delays[name] = _until_red(workload, make, end)
            print(f"{name}: red after {delays[name]:.1f} s", flush=True)
        peak = max(usage(host).peak_megabytes for host in workload.hosts)
    return conclude(
        Target("processor time of the busiest monitor", 1, "% of a core", share),
        Target("its peak memory", 30, "MB", peak),
        Target("from a fault to red, the slowest", 20, "s", max(delays.values())),
    )


def _compare_costs(subnet: str, revision: str, containers: int, seconds: int) -> int:
    """Measure both builds' monitors in turn, on two hosts that run the same project."""
    former, figures = install_revision(revision), []
    with deployed(2, subnet, checkout=former) as workload, tempfile.TemporaryDirectory() as folder:
        places = _write_project(workload, Path(folder), containers)
        workload.must("up", "--yes", "--compose", folder, *places, checkout=former)
        # A monitor looks closer at a container in its first minute.
        time.sleep(60)
        for name, checkout in ((revision, former), ("now", None)):
            workload.must("deploy-overlay", "--yes", "--monitor", checkout=checkout)
            workload.wait_until_healthy()
            share = _share_of_a_core(workload.hosts, seconds)
            figures.append((share, max(usage(host).peak_megabytes for host in workload.hosts)))
            print(f"{name}: {share:.2f} % of a core, {figures[-1][1]:.1f} MB", flush=True)
    processor, memory = (now / before for before, now in zip(*figures, strict=True))
    return conclude(
        Target(f"processor time, against {revision}", 1.2, "x", processor),
        Target(f"peak memory, against {revision}", 1.2, "x", memory),
    )


def _write_project(workload: Workload, folder: Path, containers: int) -> list[str]:
    """Write a project with so many containers on the first host, one in five with a volume, and five on the
    second. Return the options that place them."""
    server = {"image": workload.fleet.images.probe, "command": "httpd -f", "stop_signal": "KILL"}
    stores = {f"db{number}": server | {"volumes": [f"db{number}:/data"]} for number in range(containers // 5)}
    services = stores | {"web": server | {"scale": containers - len(stores)}, "far": server | {"scale": 5}}
    project = {"name": "bench", "services": services, "volumes": dict.fromkeys(stores)}
    (folder / "compose.yaml").write_text(json.dumps(project))
    return [f"--place={name}=host{2 if name == 'far' else 1}" for name in services]


def _share_of_a_core(hosts: Sequence[LabHost], seconds: int) -> float:
    """In percent, of the busiest monitor, while all are scraped."""
    began, before = time.monotonic(), [usage(host).seconds for host in hosts]
    while (left := began + seconds - time.monotonic()) > 0:
        time.sleep(min(left, SCRAPE_SECONDS))
        if red := [host.name for host in hosts if not is_healthy(host)]:
            raise SystemExit(f"the monitor of {red[0]} is red without a fault")
    passed = time.monotonic() - began
    return 100 * max(usage(host).seconds - its for host, its in zip(hosts, before, strict=True)) / passed


def _until_red(workload: Workload, make: str, end: str) -> float:
    """Seconds from a fault to red on its host. It begins at the worst time: when a round has just ended."""
    wait_for(lambda: not workload.fab("check").status, 300, "a healthy fleet")
    workload.wait_until_healthy()
    host = workload.hosts[0]
    last = _last_round(host)
    wait_for(lambda: _last_round(host) != last, 60, "a round")
    must(host, "sh", "-ec", make)
    began = time.time()
    wait_for(lambda: not is_healthy(host), 120, "a red monitor")
    red = next(at for at, line in journal(host, began) if line.startswith("NOT healthy"))
    must(host, "sh", "-ec", end)
    return red - began


def _last_round(host: LabHost) -> str:
    return must(host, "curl", "--silent", "127.0.0.1:9789/metrics").rpartition("round_timestamp_seconds")[2]
