"""What many networks cost on a routed fleet, and what a broadcast costs among many hosts."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from statistics import median

from benchmarks import bed
from benchmarks.targets import Target, conclude
from benchmarks.workload import ENGINE, Workload, deployed, inside, must, parser_of
from overweave.lab import LabHost

FEW, USUAL, MANY = 5, 10, 50
ROUTED = ("--backend", "routed")
AGENT_MEMORY = """
pid=$(systemctl show -p MainPID --value overweave-routed)
for one in $pid $(pgrep -P "$pid" python); do grep ^Pss: "/proc/$one/smaps_rollup"; done
"""
FRAMES = 2000
SENDER = f"""
import socket, sys, time
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
started = time.monotonic()
for _ in range({FRAMES}):
    sock.sendto(bytes(100), (sys.argv[1], 9))
print(time.monotonic() - started)
"""


def main(words: Sequence[str]) -> int:
    parser = parser_of("networks", __doc__)
    parser.add_argument("--runs", type=int, default=3, help="of each (default: %(default)s)")
    parser.add_argument("--flood", type=int, metavar="HOSTS", help="measure broadcasts among so many hosts")
    wanted = parser.parse_args(words)
    with deployed(wanted.flood or 3, wanted.subnet, *ROUTED) as workload:
        if wanted.flood:
            _measure_flooding(workload, wanted.runs)
            return 0
        few, many = (_measure_networks(workload, count, wanted.runs) for count in (FEW, MANY))
    first, again = _compare_with_none(wanted.subnet, wanted.runs)
    return conclude(
        Target(f"a first deployment with {USUAL} networks, against none", 1.8, "x", first),
        Target("the same, with nothing to do", 1.2, "x", again),
        Target(f"deploying {MANY} networks, against {FEW}", 3.5, "x", many[0] / few[0]),
        Target(f"check with {MANY} networks, against {FEW}", MANY / FEW, "x", many[1] / few[1]),
        Target("memory of the agent's two processes", 50, "MB", many[2]),
    )


def _compare_with_none(subnet: str, runs: int) -> tuple[float, float]:
    """Return how much longer a first deployment and a repeated one take with a project than without."""
    seconds: dict[int, list[tuple[float, float]]] = {0: [], USUAL: []}
    for count in [*seconds] * runs:
        with bed.hosts(3, subnet, ENGINE) as (fleet, inventory):
            first, *again = (_deploy_project(Workload(fleet, inventory, ()), count) for _ in range(4))
        seconds[count].append((first, median(again)))
        print(
            f"{count} networks: first deployment {first:.1f} s, nothing to do {median(again):.1f} s",
            flush=True,
        )
    none, usual = ([median(column) for column in zip(*rows, strict=True)] for rows in seconds.values())
    return usual[0] / none[0], usual[1] / none[1]


def _deploy_project(workload: Workload, count: int) -> float:
    """Deploy a project with so many networks, and return the seconds that it took."""
    networks: dict[str, object] = {f"n{number}": {} for number in range(count)}
    services = {"app": {"image": "none", "networks": list(networks)}}
    file = workload.inventory.with_name("compose.yaml")
    file.write_text(json.dumps({"name": "bench", "services": services, "networks": networks}))
    project = ("--compose", str(file)) if count else ()
    return workload.must("deploy-overlay", "--yes", *ROUTED, *project).seconds


def _measure_networks(workload: Workload, count: int, runs: int) -> tuple[float, float, float]:
    """Return the medians of the deployment's seconds, those of `check`, and the agent's megabytes."""
    results = []
    for _ in range(runs):
        workload.must("apply-networks", "--yes", "--remove", "bench")
        seconds = _deploy_project(workload, count), workload.must("check").seconds
        kilobytes = re.findall(r"\d+", must(workload.hosts[0], "sh", "-c", AGENT_MEMORY))
        results.append((*seconds, sum(map(int, kilobytes)) * 1024 / 1e6))
    deploying, checking, memory = (median(column) for column in zip(*results, strict=True))
    print(
        f"{count} networks: deployment {deploying:.1f} s, check {checking:.1f} s, agent {memory:.0f} MB",
        flush=True,
    )
    return deploying, checking, memory


def _measure_flooding(workload: Workload, runs: int) -> None:
    """Print how many packets a host sends for one broadcast, and how many broadcasts all hosts can handle."""
    _deploy_project(workload, 1)
    sender, receiver = workload.hosts[0], workload.hosts[-1]
    command = (*inside(sender, f"overweave-anchor-bench_n0-{sender.name}"), "python3", "-c", SENDER)
    sent, received = _count_packets(sender, "eth0", "tx"), _count_packets(receiver, "ow-vx1", "rx")
    seconds = median(float(must(sender, *command, "255.255.255.255")) for _ in range(runs))
    copies = (_count_packets(sender, "eth0", "tx") - sent) / FRAMES / runs
    arrived = (_count_packets(receiver, "ow-vx1", "rx") - received) / FRAMES / runs
    print(f"{len(workload.hosts)} hosts: {copies:.1f} packets for each broadcast, and {arrived:.0%} arrive")
    print(f"one core sends {FRAMES / seconds:.0f} broadcasts a second, and receives them for all hosts")


def _count_packets(host: LabHost, interface: str, direction: str) -> int:
    return int(must(host, "cat", f"/sys/class/net/{interface}/statistics/{direction}_packets"))
