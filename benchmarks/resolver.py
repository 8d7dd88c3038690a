"""The resolver of a routed network beside the engine's own: latency, queries per second, what outside names
lose, what a hung agent costs, and the agent's memory with 100 containers."""

from __future__ import annotations

import re
from collections.abc import Sequence
from statistics import median

from benchmarks.routed import AGENT
from benchmarks.targets import Target, conclude
from benchmarks.workload import Workload, deployed, inside, must, parser_of, usage
from overweave.lab import LabHost
from overweave.lab.waiting import wait_for

# Arguments: a name, the number of queries, and how many are under way at once. Prints the median time
# between two answers in milliseconds, and the answers per second.
CLIENT = """\
import socket, struct, sys, time
name, count, at_once = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
query = struct.pack("!6H", 7, 256, 1, 0, 0, 0) + labels + struct.pack("!xHH", 1, 1)
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.connect(("127.0.0.11", 53))
times = [time.perf_counter()]
for _ in range(at_once - 1):
    sock.send(query)
for _ in range(count):
    sock.send(query)
    assert sock.recv(512)[7], "no address"
    times.append(time.perf_counter())
gaps = sorted(after - before for before, after in zip(times, times[1:]))
print(1000 * gaps[count // 2], count / (times[-1] - times[0]))
"""
OUTSIDE_RESOLVER = """\
import socket
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.bind(("", 53))
while True:
    query, client = sock.recvfrom(512)
    head = query[:2] + bytes([129, 128, 0, 1, 0, 1, 0, 0, 0, 0])
    record = bytes([192, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 192, 0, 2, 99])
    sock.sendto(head + query[12 : query.index(0, 12) + 5] + record, client)
"""
QUERIES, AT_ONCE, CONTAINERS = 3000, 16, 100


def main(words: Sequence[str]) -> int:
    parser = parser_of("resolver", __doc__)
    parser.add_argument("--runs", type=int, default=9, help="of each (default: %(default)s)")
    wanted = parser.parse_args(words)
    with deployed(3, wanted.subnet, "--backend", "routed") as workload:
        host = _start_clients(workload)
        return conclude(*_compare_speed(host, wanted.runs), _measure_hang(host), _measure_memory(workload))


def _start_clients(workload: Workload) -> LabHost:
    """Start `plain` on a bridge and `ours` on the routed network of one host, and return that host."""
    host, other, outside = workload.hosts
    must(outside, "systemd-run", "--quiet", "python3", "-c", OUTSIDE_RESOLVER)
    must(host, "sh", "-c", f"echo nameserver {outside.address} > /etc/resolv.conf")
    must(host, "docker", "network", "create", "plain")
    for where, name, network in (
        (host, "plain", "plain"),
        (host, "ours", "overweave"),
        (other, "remote", "overweave"),
    ):
        options = ("--detach", "--name", name, "--network", network)
        must(where, "docker", "run", *options, workload.fleet.images.probe, "sleep", "9999")
    wait_for(lambda: host.run(("docker", "exec", "ours", "ping", "-c1", "remote")).ok, 30, "the remote name")
    return host


def _ask(host: LabHost, container: str, name: str, count: int = QUERIES, at_once: int = 1) -> list[float]:
    said = must(host, *inside(host, container), "python3", "-c", CLIENT, name, str(count), str(at_once))
    return [float(word) for word in said.split()]


def _compare_speed(host: LabHost, runs: int) -> list[Target]:
    """The engine and the agent take turns, and each pair of turns gives one ratio or difference."""
    latencies, rates, outside = [], [], []
    for _ in range(runs):
        latencies.append((_ask(host, "plain", "plain")[0], _ask(host, "ours", "remote")[0]))
        rates.append(
            (
                _ask(host, "plain", "plain", at_once=AT_ONCE)[1],
                _ask(host, "ours", "remote", at_once=AT_ONCE)[1],
            )
        )
        outside.append((_ask(host, "plain", "example.org")[0], _ask(host, "ours", "example.org")[0]))
    for what, pairs, digits in (
        ("ms for a container's name", latencies, 3),
        ("queries per second", rates, 0),
        ("ms for an outside name", outside, 3),
    ):
        engine, agent = map(median, zip(*pairs, strict=True))
        print(f"{what}: {engine:.{digits}f} on a bridge, {agent:.{digits}f} routed", flush=True)
    return [
        Target(
            "latency of a remote name, against the engine's", 1.5, "x", median(b / a for a, b in latencies)
        ),
        Target("the engine's queries per second, against ours", 2, "x", median(a / b for a, b in rates)),
        Target("what an outside name takes longer", 1, "ms", median(b - a for a, b in outside)),
    ]


def _measure_hang(host: LabHost) -> Target:
    must(host, "kill", "-STOP", str(usage(host, AGENT).pid))
    seconds = _ask(host, "ours", "example.org", count=1)[0] / 1000
    return Target("a look-up while the agent hangs", 5, "s", seconds)


def _measure_memory(workload: Workload) -> Target:
    """The privileged process is a fork, so only its private pages count."""
    host = workload.hosts[0]
    workload.start(range(1, CONTAINERS + 1), [host])
    _ask(host, f"{host.name}-{CONTAINERS}", "remote")
    agent = usage(host, AGENT)
    helper = must(host, "pgrep", "--oldest", "--parent", str(agent.pid)).strip()
    private = re.findall(r"Private_\w+: +(\d+)", must(host, "cat", f"/proc/{helper}/smaps_rollup"))
    megabytes = agent.megabytes + sum(map(int, private)) * 1024 / 1e6
    return Target(f"memory of the agent with {CONTAINERS} containers", 40, "MB", megabytes)
