"""Containers start and stop on a healthy fleet, so each alarm of a monitor or of `check` is a false one."""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from benchmarks import rolling
from benchmarks.deployments import last_words
from benchmarks.targets import Target, conclude
from benchmarks.workload import Workload, deployed, journal, must, parser_of, usage
from overweave.lab import LabHost

STEADY, SLOTS = 2, 5
"""On each host: containers that keep running, and names under which others come and go."""
CHANGES = {
    "stop": ("stop",),
    "kill": ("kill",),
    "restart": ("restart",),
    "remove": ("rm", "--force"),
    "pause": ("pause",),
    "replace": ("rm", "--force"),
}
"""Of a running container, with Docker's command. A replacement has the same name."""
ADDRESS = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
WARM_UP = 1 / 6
"""The share of the time in which the containers reach their usual number."""
MOST_GROWTH = 1.0
"""Megabytes. Python's allocator takes memory in steps of this size."""


def main(words: Sequence[str]) -> int:
    parser = parser_of("churn", __doc__)
    parser.add_argument("--minutes", type=float, default=30, help="default: %(default)s")
    parser.add_argument("--hosts", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--pause", type=float, default=4, help="mean seconds between a host's changes")
    parser.add_argument("--check-every", type=float, default=30, metavar="SECONDS", help="default: 30")
    parser.add_argument("--seed", type=int, default=1, help="of the changes (default: %(default)s)")
    parser.add_argument("--backend", choices=("swarm", "routed"), default="swarm", help="default: swarm")
    parser.add_argument(
        "--rolling",
        action="store_true",
        help="make rolling updates of Compose replicas, and in a swarm of a service",
    )
    wanted = parser.parse_args(words)
    with deployed(wanted.hosts, wanted.subnet, "--monitor", "--backend", wanted.backend) as workload:
        hosts, done = workload.hosts, threading.Event()
        workload.start(range(1, STEADY + 1))
        workload.must("check")
        workload.wait_until_healthy()
        began, before = time.time(), [usage(host) for host in hosts]
        with ThreadPoolExecutor(len(hosts) + 1) as pool:
            if wanted.rolling:
                changing = [pool.submit(rolling.update_replicas, workload, done)]
                if wanted.backend == "swarm":
                    changing.append(pool.submit(rolling.update_service, workload, done))
            else:
                changing = [pool.submit(_change, workload, h, wanted.seed, wanted.pause, done) for h in hosts]
                changing.append(pool.submit(_move, workload, wanted.seed, 4 * wanted.pause, done))
            try:
                statuses = _check(workload, began, wanted.minutes * 60 * WARM_UP, wanted.check_every)
                warm = [usage(host) for host in hosts]
                statuses += _check(workload, began, wanted.minutes * 60, wanted.check_every)
            finally:
                done.set()
        changes = sum((one.result() for one in changing), Counter[str]())
        after, seconds = [usage(host) for host in hosts], time.time() - began
        lines = sorted((at, host.name, line) for host in hosts for at, line in journal(host, began))
    for at, name, line in lines:
        print(f"{at - began:7.1f} s  {name}: {line}")
    kinds = ", ".join(f"{count} {kind}" for kind, count in changes.most_common())
    print(f"\n{changes.total()} changes on {len(hosts)} hosts in {seconds / 60:.1f} minutes: {kinds}")
    ends = list(zip(before, warm, after, strict=True))
    for host, (first, second, last) in zip(hosts, ends, strict=True):
        memory = "{:.1f} MB, {:.1f} after warming up, {:.1f} at the end"
        memory = memory.format(first.megabytes, second.megabytes, last.megabytes)
        print(f"{host.name}: {memory}; {100 * (last.seconds - first.seconds) / seconds:.2f} % of a core")
    growth = max(last.megabytes - second.megabytes for _, second, last in ends)
    return conclude(
        Target("monitors turned red", 0, "times", sum(line.startswith("NOT healthy") for *_, line in lines)),
        Target("monitors restarted", 0, "times", sum(first.pid != last.pid for first, _, last in ends)),
        Target(f"check was red, in {len(statuses)} runs", 0, "times", sum(map(bool, statuses))),
        Target("after warming up, a monitor grew by", MOST_GROWTH, "MB", growth),
    )


def _check(workload: Workload, began: float, seconds: float, pause: float) -> list[int]:
    """The exit codes of `check`, run now and then until so many ``seconds`` after the churn ``began``."""
    statuses = []
    while (left := began + seconds - time.time()) > 0:
        time.sleep(min(pause, left))
        ended = workload.fab("check")
        statuses.append(ended.status)
        said = last_words(ended) if ended.status else ended.out.splitlines()[-1]
        print(f"{time.time() - began:7.1f} s  check: {said}", flush=True)
    return statuses


def _change(
    workload: Workload, host: LabHost, seed: int, pause: float, done: threading.Event
) -> Counter[str]:
    """Change a host's containers until it is ``done``. Returns how often it made each kind of change."""
    dice, made = random.Random(f"{seed} {host.name}"), Counter[str]()  # noqa: S311
    last: dict[int, str] = {}
    while not done.wait(dice.expovariate(1 / pause)):
        number = STEADY + dice.randint(1, SLOTS)
        name = f"{host.name}-{number}"
        docker, run, *options = workload.run_command(name, number)
        match last.get(number, "remove"):
            case "remove":
                change, commands = "run", [(run, *options)]
            case "stop" | "kill":
                change, commands = "start", [("start", name)]
            case "pause":
                change, commands = "unpause", [("unpause", name)]
            case _:
                change = dice.choice(list(CHANGES))
                commands = [(*CHANGES[change], name)]
        if change == "replace":
            commands.append((run, *options))
        for command in commands:
            must(host, docker, *command)
        last[number] = change
        made[change] += 1
    return made


def _move(workload: Workload, seed: int, pause: float, done: threading.Event) -> Counter[str]:
    """Move a container from host to host, with its name and its address. Left alone, a swarm reuses an
    address only after it has used all others."""
    dice, made, name = random.Random(seed), Counter[str](), "moving"  # noqa: S311
    docker, run, *options = workload.run_command(name, 1)
    must(host := workload.hosts[0], docker, run, *options)
    while not done.wait(dice.expovariate(1 / pause)):
        address = must(host, docker, "inspect", ADDRESS, name).strip()
        must(host, docker, "rm", "--force", name)
        host = dice.choice(workload.hosts)
        if host.run((docker, run, "--ip", address, *options), timeout=120).ok:
            made["reused address"] += 1
        else:
            # The swarm has not released the address yet, or another container has taken it.
            must(host, docker, "rm", "--force", name)
            must(host, docker, run, *options)
            made["move"] += 1
    return made
