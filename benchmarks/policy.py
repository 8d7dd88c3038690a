"""A network policy of 1,000 rules: what it costs a stream, how soon a new container has its rights, and how
soon the policy is back after `nft flush ruleset`."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from statistics import median
from typing import Any

import yaml

from benchmarks.routed import AGENT, NOW
from benchmarks.stream import PORT, ratio, stream
from benchmarks.targets import Target, conclude
from benchmarks.workload import Workload, deployed, inside, must, parser_of
from overweave.agent.model.policy import POLICY_FILE
from overweave.lab import LabHost

RULES = 1000
# Prints when a SYN to an address is first answered. The kernel would repeat its own only after a second.
ANSWERED = f"""\
import errno, socket, sys, time
while True:
    with socket.socket() as sock:
        sock.settimeout(0.005)
        if sock.connect_ex((sys.argv[1], {PORT})) == errno.ECONNREFUSED:
            sys.exit(print(time.time()))
"""
# Prints the seconds from the report of a flush to that of the policy's new tables.
RESTORED = """\
import os, socket, time
sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 12)
sock.bind((0, 64))
sock.setsockopt(socket.SOL_SOCKET, 33, 1 << 26)
os.popen("nft flush ruleset")
sock.recv(1 << 16)
began = time.monotonic()
while not (b"overweave_policy" in (message := sock.recv(1 << 16)) and message[4] == 0):
    pass
print(time.monotonic() - began)
time.sleep(3)
"""


def rules() -> list[dict[str, Any]]:
    """All select the server, each with its own peers and port. The one that allows the client is the last."""
    peers = (
        {"label": f"team={n}"} if n % 2 else {"range": f"172.30.{n // 4}.{n % 4}"} for n in range(RULES - 1)
    )
    allows = [{"from": peer, "ports": f"tcp/{10_000 + 2 * n}"} for n, peer in enumerate(peers)]
    allows.append({"from": {"label": "role=web"}, "ports": f"tcp/{PORT}"})
    return [{"to": {"label": "role=db"}, "allow": [allow]} for allow in allows]


def main(words: Sequence[str]) -> int:
    parser = parser_of("policy", __doc__)
    parser.add_argument("--runs", type=int, default=9, help="of the times (default: %(default)s)")
    wanted = parser.parse_args(words)
    with deployed(3, wanted.subnet, "--backend", "routed") as workload:
        one, two = workload.hosts[:2]
        given = yaml.safe_load(workload.inventory.read_text())
        workload.inventory.write_text(yaml.safe_dump(given | {"policy": rules()}))
        workload.must("deploy-overlay", "--yes")
        for host, role in ((one, "web"), (two, "db")):
            must(host, *_run(workload, role, "--detach", f"--name={role}"), "sleep", "9999")
        rights = median(_until_it_has_rights(workload, 100 + run) for run in range(wanted.runs))
        restored = [float(must(two, "python3", "-c", RESTORED)) for _ in range(wanted.runs)]
        print(
            f"after a flush, it is back in {median(restored):.3f} s; {max(restored):.3f} s at most",
            flush=True,
        )
        measure = stream(one, "web", two, "db")
        what = f"throughput without a policy, against {RULES} rules"
        cost = ratio(what, *(_switched(measure, (one, two), on=on) for on in (False, True)))
    return conclude(
        Target(what, 1.05, "x", cost), Target("until a new container has its rights", 0.3, "s", rights)
    )


def _run(workload: Workload, role: str, *options: str) -> tuple[str, ...]:
    options += ("--network=overweave", f"--label=role={role}", "--stop-signal=KILL")
    return "docker", "run", *options, workload.fleet.images.probe


def _until_it_has_rights(workload: Workload, number: int) -> float:
    """From a database's first instruction until a client on another host gets an answer."""
    one, two = workload.hosts[:2]
    address = str(workload.fleet.network.subnet[2 * 256 + number])
    with ThreadPoolExecutor() as pool:
        answered = pool.submit(must, one, *inside(one, "web"), "python3", "-c", ANSWERED, address)
        time.sleep(1)
        began = must(two, *_run(workload, "db", "--rm", f"--ip={address}"), "sh", "-c", f"{NOW}; sleep 2")
    return float(answered.result()) - float(began)


def _switched(measure: Callable[[], float], hosts: Sequence[LabHost], *, on: bool) -> Callable[[], float]:
    """A deployment for each turn would take ten times as long as the stream."""
    source, target = (f"{POLICY_FILE}.off", POLICY_FILE)[:: 1 if on else -1]
    has_tables = "nft list tables | grep -q overweave_policy"
    switch = f"""[ ! -e {source} ] || mv {source} {target}; systemctl kill --kill-who=main -s HUP {AGENT}
{"until" if on else "while"} {has_tables}; do :; done"""

    def switch_and_measure() -> float:
        for host in hosts:
            must(host, "sh", "-c", switch)
        # The agents check the rest of the data path after a change of any table.
        time.sleep(1.5)
        return measure()

    return switch_and_measure
