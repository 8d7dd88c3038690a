"""A routed network: how soon names come and go, what many names and the agent cost, and how soon it is
back after a power loss."""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from benchmarks.targets import Target, conclude
from benchmarks.workload import Workload, deployed, inside, must, parser_of, usage
from overweave.lab import LabHost, faults
from overweave.lab.waiting import wait_for

AGENT = "overweave-routed.service"
ASKING = """\
import socket, struct, sys, time
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.connect(("127.0.0.11", 53))
def is_known(name):
    sock.send(struct.pack("!6HB", 7, 256, 1, 0, 0, 0, len(name)) + name.encode() + struct.pack("!xHH", 1, 1))
    return sock.recv(512)[7] > 0
"""
CHANGES = f"""{ASKING}
for wanted in (True, False):
    while is_known(sys.argv[1]) != wanted:
        time.sleep(0.005)
    print(time.time())
"""
COST = f"""{ASKING}
times = []
for _ in range(2000):
    began = time.perf_counter()
    is_known("printer")
    times.append(time.perf_counter() - began)
print(1000 * sorted(times)[1000])
"""
NOW = "adjtimex | awk '/tv_sec/ { s = $2 } /tv_usec/ { printf \"%d.%06d\\n\", s, $2 }'"
ALIASES = 98
"""With its name and its id, a container then has 100 names."""


def main(words: Sequence[str]) -> int:
    parser = parser_of("routed", __doc__)
    parser.add_argument("--hosts", type=int, default=3, help="more than 3: only the idle agent")
    parser.add_argument("--runs", type=int, default=5, help="of each (default: %(default)s)")
    wanted = parser.parse_args(words)
    with deployed(wanted.hosts, wanted.subnet, "--backend", "routed") as workload:
        reached = _idle(workload.hosts[0])
        if wanted.hosts <= 3:
            reached += _names(workload, wanted.runs)
            reached += [_power_loss(workload), _many_names(workload)]
    return conclude(*reached)


def _idle(host: LabHost, seconds: int = 60) -> list[Target]:
    before = usage(host, AGENT)
    time.sleep(seconds)
    after = usage(host, AGENT)
    return [
        Target(
            "processor time of an idle agent",
            1,
            "% of a core",
            100 * (after.seconds - before.seconds) / seconds,
        ),
        Target("its peak memory", 30, "MB", after.peak_megabytes),
    ]


def _anchor(host: LabHost) -> str:
    return f"overweave-anchor-overweave-{host.name}"


def _in_anchor(host: LabHost, program: str, *arguments: str) -> str:
    return must(host, *inside(host, _anchor(host)), "python3", "-c", program, *arguments)


def _names(workload: Workload, runs: int) -> list[Target]:
    """From the first and the last instruction of a container. All hosts have this machine's clock."""
    first, *others = workload.hosts
    run = ("docker", "run", "--rm", "--network", "overweave")
    known, gone = [], []
    for name in (f"brief{number}" for number in range(runs)):
        with ThreadPoolExecutor() as pool:
            watching = [pool.submit(_in_anchor, host, CHANGES, name) for host in others]
            time.sleep(1)
            life = must(
                first, *run, "--name", name, workload.fleet.images.probe, "sh", "-c", f"{NOW}; sleep 2; {NOW}"
            )
            seen = [[*map(float, one.result().split())] for one in watching]
        began, ended = map(float, life.split())
        known.append(max(at for at, _ in seen) - began)
        gone.append(max(at for _, at in seen) - ended)
    return [
        Target("until a name is known on all hosts", 0.5, "s", median(known)),
        Target("until it is gone", 1, "s", median(gone)),
    ]


def _many_names(workload: Workload) -> Target:
    *others, asker = workload.hosts
    few = float(_in_anchor(asker, COST))

    def start(number: int) -> None:
        aliases = (f"--network-alias=service-{number}-{alias}" for alias in range(ALIASES))
        options = ("--detach", "--stop-signal=KILL", "--network=overweave", *aliases)
        must(
            others[number % len(others)],
            "docker",
            "run",
            *options,
            workload.fleet.images.probe,
            "sleep",
            "9999",
        )

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(start, range(100)))
    wait_for(lambda: asker.run(("getent", "hosts", "service-99-0")).ok, 60, "the last name")
    time.sleep(5)
    many = float(_in_anchor(asker, COST))
    print(f"another look-up: {few:.3f} ms, and {many:.3f} ms with 10,000 names; the agent then has", end=" ")
    print(f"{usage(asker, AGENT).megabytes:.0f} MB", flush=True)
    return Target("other look-ups with 10,000 names, against 10", 1, "x", many / few)


def _power_loss(workload: Workload) -> Target:
    hosts = workload.hosts
    workload.start(range(1, 2))
    for host in hosts:
        must(host, "sh", "-c", f"docker update --restart always {host.name}-1; sync")

    def back(host: LabHost) -> tuple[float, float]:
        faults.power_on(host)
        started = time.monotonic()
        calls = " && ".join(f"ping -c 1 -W 1 {other.name}-1" for other in hosts)
        wait_for(
            lambda: host.run(("docker", "exec", f"{host.name}-1", "sh", "-c", calls)).ok, 60, "all names"
        )
        return started, time.monotonic()

    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: faults.power_off(host, hard=True), hosts))
        times = list(pool.map(back, hosts))
    return Target(
        "from the last engine's start to all names",
        5,
        "s",
        max(t for _, t in times) - max(t for t, _ in times),
    )
