"""A counter in a real Redis on the overlay, and clients on other hosts: what a fault costs those who use it.

Every client counts in a key of its own, so a value that does not follow the one before it is a lost write.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from tests.lab.bed import Bed

from overweave.lab.image import ensure_engine_image
from overweave.lab.waiting import wait_for

SERVER = "counter"
"""Name of the server's container, by which the clients reach it."""
CONNECTION_MODES = ("kept", "anew")
"""How a client connects: with one persistent connection, or a new one for each increment."""
PAUSE_SECONDS = 0.05
PROGRAM = Path(__file__).with_name("counter.pl")
TIMEOUT_SECONDS = 30


@dataclass(frozen=True)
class CounterStats:
    """The statistics of the counter's clients over a period.

    ``lost`` are increments that the server had acknowledged and does not have. ``unanswered`` were given
    up: nobody knows whether they were made. ``longest`` is the longest time without an acknowledged
    increment, in seconds.
    """

    acknowledged: int
    lost: int
    unanswered: int
    longest: float
    connections: int

    def __add__(self, other: CounterStats) -> CounterStats:
        return CounterStats(
            self.acknowledged + other.acknowledged,
            self.lost + other.lost,
            self.unanswered + other.unanswered,
            max(self.longest, other.longest),
            self.connections + other.connections,
        )


def compute_counter_stats(notes: Iterable[str], stored: int, since: float, until: float) -> CounterStats:
    """Compute the statistics of a client's log between two Unix times.

    ``stored`` is the server's final value. Lost increments are counted over the whole log, and the time from
    the last acknowledged increment to the end counts as a gap. Raises `ValueError` for a malformed line.
    """
    acknowledged: list[float] = []
    before = lost = unanswered = connections = 0
    for note in notes:
        stamp, _, event = note.partition(" ")
        inside = since <= float(stamp) <= until
        if event.startswith("!"):
            unanswered += inside
        elif event == "+":
            connections += inside
        else:
            value = int(event)
            lost += max(0, before + 1 - value)
            before = value
            if inside:
                acknowledged.append(float(stamp))
    lost += max(0, before - stored)
    times = [since, *acknowledged, until]
    longest = max(b - a for a, b in pairwise(times))
    return CounterStats(len(acknowledged), lost, unanswered, longest, connections)


@dataclass(frozen=True)
class Counter:
    """A running Redis counter. ``clients`` maps each client container to its host."""

    bed: Bed
    server: str
    clients: Mapping[str, str]

    def notes(self, client: str) -> Sequence[str]:
        """Return the complete lines of a client's log."""
        with closing(self.bed.at(self.clients[client])) as engine:
            log: str = engine.logs(client, stderr=False).decode()
        return log[: log.rfind("\n") + 1].splitlines()

    def stored(self, client: str) -> int:
        """The server's value for a client, which is at least what it has acknowledged to it by now."""
        return int(self.bed.do(self.server, f"docker exec {SERVER} redis-cli get {client}") or 0)

    def figures(self, since: float, *, of: str = "") -> CounterStats:
        """Return all clients' statistics from a Unix time until now. ``of`` restricts them to one of
        `CONNECTION_MODES`."""
        until = time.time()
        found = [
            compute_counter_stats(self.notes(client), self.stored(client), since, until)
            for client in self.clients
            if client.endswith(of)
        ]
        return sum(found[1:], start=found[0])

    def wait(self) -> None:
        """Return when every client counts. Raises `DeadlineExceeded`."""
        begun = time.time()

        def counts(client: str) -> bool:
            *_, last = [n for n in self.notes(client) if n.partition(" ")[2].isdigit()] or ["0 0"]
            return float(last.partition(" ")[0]) > begun

        wait_for(lambda: all(map(counts, self.clients)), TIMEOUT_SECONDS, "an increment of every client")


@contextmanager
def run_counter(
    bed: Bed,
    server: str,
    clients: Iterable[str],
    *,
    ways: Sequence[str] = CONNECTION_MODES,
    wait: bool = True,
) -> Iterator[Counter]:
    """Run a server on one host, and a client of each connection mode on others. With ``wait``, yield once all
    count.

    All restart after a reboot, and the server persists every acknowledged increment.
    """
    names = {f"count-{host}-{way}": host for host in clients for way in ways}
    # Only the lab's Debian 11 comes with Redis, and every engine runs it.
    archives = ensure_engine_image("20.10-consul", print).archives
    (image,) = (name for name in archives if name.startswith("redis:"))
    content = archives[image].read_bytes()
    run = "docker run -d --restart always --network overweave"
    durable = "redis-server --dir /data --protected-mode no --save '' --appendonly yes --appendfsync always"
    hosts = dict.fromkeys((server, *names.values()))
    counter = Counter(bed, server, names)
    try:
        for host in hosts:
            assert bed.lab.host(host).run(("docker", "load"), stdin=content).ok
        bed.do(server, f"{run} --name {SERVER} -v {SERVER}:/data {image} {durable}")
        for name, host in names.items():
            # A question that is lost must not look like a connection that is.
            resolver = "--dns-opt timeout:1 --dns-opt attempts:2"
            words = (
                "perl",
                "-e",
                PROGRAM.read_text(),
                SERVER,
                name,
                str(PAUSE_SECONDS),
                name.rpartition("-")[2],
            )
            bed.do(host, f"{run} {resolver} --name {name} {image} {shlex.join(words)}")
        if wait:
            counter.wait()
        yield counter
    finally:
        remove = "docker ps -aq --filter name=^count | xargs -r docker rm -fv"
        # Docker 28 then asks the swarm's leader about the volume, and fails if that runs 20.10.
        volume = f"docker volume rm -f {SERVER} || [ ! -e /var/lib/docker/volumes/{SERVER} ]"
        for host in hosts:
            if bed.lab.host(host).running:
                bed.do(host, f"{remove}; {volume}; docker rmi -f {image}")
