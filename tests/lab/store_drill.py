"""What the loss of a part of the store, or of all of it, costs containers that use the overlay all the time.

`python -m tests.lab.store_drill --times 3` runs all drills on five hosts of its own, with a line for each.
A counter counts meanwhile (`tests.lab.counter`). A drill breaks something, and gives what it has measured;
that nothing was lost, and that everything is whole, is looked at behind each.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab import drill
from tests.lab.bed import Bed
from tests.lab.counter import SERVER, Counter, CounterStats, run_counter
from tests.lab.outcome import load_json_report

from overweave.core.errors import OverweaveError
from overweave.lab import LabHost, faults
from overweave.lab.waiting import wait_for

HOSTS = 5
CUT_SECONDS = 120
JOIN_SECONDS = 15
SECOND_JOIN_DELAY_SECONDS = 8
"""The time after the fault at which a second container is started."""
TASKS = ("validate-overlay", "store-status", "doctor")
JOIN_RETRY_SECONDS = 90
"""How long to retry a container that fails to join."""


@dataclass
class DrillTimings:
    """What a drill has measured. ``since`` is when something broke, ``mended`` when it could begin to heal,
    both in monotonic seconds; ``joined`` is how long new containers took from the fault on, by host."""

    since: float = 0.0
    mended: float = 0.0
    joined: dict[str, float] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)

    def broke(self) -> None:
        self.since = time.monotonic()

    def mends(self) -> None:
        self.mended = time.monotonic()


def find_store_leader(bed: Bed) -> str:
    file = bed.folder / "store.json"
    bed.fab("store-status", "--json", str(file))
    return next(str(server["name"]) for server in load_json_report(file)["servers"] if server["leader"])


def list_store_servers(bed: Bed) -> list[str]:
    file = bed.folder / "store.json"
    bed.fab("store-status", "--json", str(file))
    return [str(server["name"]) for server in load_json_report(file)["servers"]]


def measure_join_times(bed: Bed, hosts: Iterable[str], since: float) -> dict[str, float]:
    """Start containers until one on each host reaches the counter by name, and return the seconds after
    ``since``."""
    image = bed.wanted()["images"]["probe"]
    run = f"docker run --rm --network overweave {image} ping -q -c 1 -W 1 {SERVER}"

    def join_on_host(name: str) -> float:
        host = bed.lab.host(name)
        wait_for(
            lambda: host.run(("sh", "-c", run), timeout=JOIN_RETRY_SECONDS).ok,
            JOIN_RETRY_SECONDS,
            "a container that joins",
        )
        return time.monotonic() - since

    names = list(hosts)
    with ThreadPoolExecutor(len(names)) as pool:
        return dict(zip(names, pool.map(join_on_host, names), strict=True))


def measure_joins_twice(bed: Bed, hosts: Sequence[str], timings: DrillTimings) -> None:
    """Start a container on each host at the moment of the fault, when its requests may go to the lost leader,
    and another some seconds later."""
    with ThreadPoolExecutor(1) as pool:
        at_once = pool.submit(measure_join_times, bed, hosts, timings.since)
        later = timings.since + SECOND_JOIN_DELAY_SECONDS
        wait_for(lambda: time.monotonic() >= later, SECOND_JOIN_DELAY_SECONDS + 5, "some seconds")
        second = measure_join_times(bed, hosts, timings.since)
        first = at_once.result()
    timings.joined = {name: min(first[name], second[name]) for name in first}
    timings.notes.append(f"started at once: after {min(first.values()):.1f}-{max(first.values()):.1f} s")
    timings.notes.append(f"started later: after {min(second.values()):.1f}-{max(second.values()):.1f} s")


def list_other_hosts(bed: Bed, *hit: str) -> list[str]:
    return [host.name for host in bed.hosts if host.name not in hit]


def kill_leader(bed: Bed, hit: str) -> DrillTimings:
    """Kill the leader's process. The engine restarts its container."""
    timings = DrillTimings()
    bed.do(hit, "kill -9 $(docker inspect -f '{{.State.Pid}}' consul)")
    timings.broke()
    timings.mends()
    measure_joins_twice(bed, list_other_hosts(bed), timings)
    return timings


def stop_leader(bed: Bed, hit: str) -> DrillTimings:
    """Keep the leader's container down while new containers join, then start it."""
    timings = DrillTimings()
    bed.do(hit, "docker kill consul")
    timings.broke()
    measure_joins_twice(bed, list_other_hosts(bed, hit), timings)
    timings.mends()
    bed.do(hit, "docker start consul")
    return timings


def power_off(bed: Bed, hit: str) -> DrillTimings:
    timings = DrillTimings()
    host = bed.lab.host(hit)
    faults.power_off(host)
    timings.broke()
    measure_joins_twice(bed, list_other_hosts(bed, hit), timings)
    timings.mends()
    faults.power_on(host)
    return timings


def _partition_host(bed: Bed, hit: str, peers: Sequence[LabHost], hosts: Sequence[str]) -> DrillTimings:
    timings = DrillTimings()
    host = bed.lab.host(hit)
    timings.broke()
    faults.cut_off_peers(host, *(peer.address for peer in peers))
    measure_joins_twice(bed, hosts, timings)
    end = timings.since + CUT_SECONDS
    wait_for(lambda: time.monotonic() >= end, CUT_SECONDS + 5, "the time that it is cut off")
    begun = time.monotonic()
    late = measure_join_times(bed, hosts, begun)
    timings.notes.append(f"at the end of the cut in {max(late.values()):.1f} s")
    faults.clear_faults(host)
    timings.mends()
    return timings


def cut_from_servers(bed: Bed, hit: str) -> DrillTimings:
    """Drop all traffic between a host and the other servers."""
    peers = [bed.lab.host(name) for name in list_store_servers(bed) if name != hit]
    return _partition_host(bed, hit, peers, list_other_hosts(bed, hit))


def cut_from_all(bed: Bed, hit: str) -> DrillTimings:
    """Drop all traffic between a host and all others, as if its cable were pulled."""
    return _partition_host(bed, hit, [h for h in bed.hosts if h.name != hit], list_other_hosts(bed, hit))


def reboot_each(bed: Bed, hit: str) -> DrillTimings:
    """Reboot the hosts in turn, each as soon as the fleet has recovered from the previous reboot."""
    timings = DrillTimings()
    timings.broke()
    longest = 0.0
    for host in bed.hosts:
        drill.power_off_hosts([host], hard=False)
        timings.mends()
        drill.power_on_hosts([host])
        longest = max(longest, drill.wait_for_recovery(bed, timings.mended))
    timings.notes.append(f"whole at the latest {longest:.1f} s after a boot")
    return timings


def reboot_all(bed: Bed, hit: str) -> DrillTimings:
    timings = DrillTimings()
    timings.broke()
    drill.power_off_hosts(bed.hosts, hard=False)
    timings.mends()
    drill.power_on_hosts(bed.hosts)
    return timings


def _destroy_store(bed: Bed) -> None:
    """Remove the store's containers and data, on all hosts at once."""
    gone = "docker rm -f consul && docker volume rm overweave-consul"
    with ThreadPoolExecutor(len(bed.hosts)) as pool:
        list(pool.map(lambda host: bed.do(host.name, gone), bed.hosts))


def destroy_and_restore_store(bed: Bed, hit: str) -> DrillTimings:
    """All data of the store are destroyed, and a backup is restored."""
    timings = DrillTimings()
    file = str(bed.folder / "backup.tar")
    bed.fab("store-backup", file, "--force").ok()
    _destroy_store(bed)
    timings.broke()
    timings.mends()
    bed.fab("store-restore", file, "--yes").ok()
    timings.notes.append(f"restored and proven after {time.monotonic() - timings.since:.1f} s")
    timings.joined = measure_join_times(bed, list_other_hosts(bed), time.monotonic())
    return timings


def destroy_and_rebuild_store(bed: Bed, hit: str) -> DrillTimings:
    """All data of the store are destroyed, and there is no backup."""
    timings = DrillTimings()
    _destroy_store(bed)
    timings.broke()
    timings.mends()
    bed.fab("store-rebuild", "--yes").ok()
    timings.notes.append(f"rebuilt and proven after {time.monotonic() - timings.since:.1f} s")
    timings.joined = measure_join_times(bed, list_other_hosts(bed), time.monotonic())
    return timings


def _time_maintenance(bed: Bed, *words: str) -> DrillTimings:
    """Run a command that should disrupt nothing, then start a container on each host."""
    timings = DrillTimings()
    timings.broke()
    bed.fab(*words).ok()
    timings.mends()
    timings.notes.append(f"done after {timings.mended - timings.since:.1f} s")
    timings.joined = measure_join_times(bed, list_other_hosts(bed), timings.mended)
    return timings


def upgrade_store(bed: Bed, hit: str) -> DrillTimings:
    """Upgrade to the same version under another tag. The next call switches back."""
    now = bed.wanted()["store"]["image"]
    new = {"consul:1.8.7": "consul:next"}.get(now, "consul:1.8.7")
    for host in bed.hosts:
        bed.do(host.name, f"docker tag {now} {new}")
    timings = _time_maintenance(bed, "store-upgrade", "--image", new, "--yes")
    bed.write_inventory(image=new)
    return timings


def rotate_certificates(bed: Bed, hit: str) -> DrillTimings:
    return _time_maintenance(bed, "rotate-certificates", "--yes")


def rotate_gossip_key(bed: Bed, hit: str) -> DrillTimings:
    return _time_maintenance(bed, "rotate-gossip-key")


def rotate_under_https(bed: Bed, hit: str) -> DrillTimings:
    """Rotate the certificates with TLS on.

    Engines use HTTPS to their own agents, so that each restarts, with all containers of its host.
    """
    bed.write_inventory(tls=True)
    bed.deploy().ok()
    try:
        return _time_maintenance(bed, "rotate-certificates", "--yes", "--batch", "1")
    finally:
        bed.write_inventory(tls=False)
        bed.deploy().ok()


@dataclass(frozen=True)
class Drill:
    """A fault to inject, and the limits for recovery.

    ``run`` gets the bed and the affected host, or several separated by commas. ``hits`` lists these targets,
    one per run, with an empty name for all hosts. ``keeps`` says whether connections of unaffected hosts must
    survive.
    """

    run: Callable[[Bed, str], DrillTimings]
    hits: Callable[[Bed], list[str]] = lambda bed: [""]
    keeps: bool = True
    joins: float = JOIN_SECONDS
    whole: float = drill.RECOVERY_SECONDS


def pick_leader(bed: Bed) -> list[str]:
    return [find_store_leader(bed)]


def pick_follower(bed: Bed) -> list[str]:
    first = find_store_leader(bed)
    return [next(name for name in list_store_servers(bed) if name != first)]


DRILLS = {
    "the leader is killed": Drill(kill_leader, pick_leader),
    "the leader's container is stopped": Drill(stop_leader, pick_leader),
    "power off, each server in turn": Drill(power_off, list_store_servers),
    "the leader is cut off from the servers": Drill(cut_from_servers, pick_leader),
    "a follower is cut off from the servers": Drill(cut_from_servers, pick_follower),
    "the leader's host is cut off from all": Drill(cut_from_all, pick_leader),
    "a follower's host is cut off from all": Drill(cut_from_all, pick_follower),
    "the store's data are destroyed, a backup restored": Drill(destroy_and_restore_store),
    "the store's data are destroyed, rebuilt without a backup": Drill(destroy_and_rebuild_store),
    "Consul is upgraded": Drill(upgrade_store),
    "certificates are rotated": Drill(rotate_certificates),
    "the gossip's key is rotated": Drill(rotate_gossip_key),
    "certificates are rotated, engines use HTTPS": Drill(rotate_under_https, keeps=False),
    "each host reboots in turn": Drill(reboot_each, keeps=False),
    "all hosts reboot at once": Drill(reboot_all, keeps=False),
}


@contextmanager
def run_counter_on_spared_hosts(bed: Bed, hit: str) -> Iterator[Counter]:
    """Run a counter on unaffected hosts: the server on one, and clients on two others."""
    spared = list_other_hosts(bed, *hit.split(","))[::-1]
    with run_counter(bed, spared[0], spared[1:3], wait=False) as counter:
        try:
            counter.wait()
        except OverweaveError as e:
            # Engines remember who had these addresses (moby#52661): that is told, and no reason to go home.
            print(f"    BEFORE: {e}; {bed.fab('doctor').out}", flush=True)
            bed.fab("repair", "--yes")
            counter.wait()
        yield counter


@dataclass(frozen=True)
class Outcome:
    """The result of one run of a drill.

    ``whole`` and ``proven`` are seconds from `DrillTimings.mended` on, 0 for never; ``wrong`` is what is not
    as it must be, in words.
    """

    hit: str
    shown: DrillTimings
    whole: float
    proven: float
    kept: CounterStats
    anew: CounterStats
    wrong: tuple[str, ...]

    def __str__(self) -> str:
        kept, anew, joined = self.kept, self.anew, self.shown.joined.values()
        both = kept + anew
        parts = [
            f"{self.hit or 'all'}: {both.acknowledged} acknowledged, {both.lost} lost",
            f"gap kept {kept.longest:.2f} s, anew {anew.longest:.2f} s",
            f"unanswered {kept.unanswered}+{anew.unanswered}, reconnected {kept.connections}",
            f"joined after {min(joined):.1f}-{max(joined):.1f} s" if joined else "",
            f"whole {self.whole:.1f} s, proven {self.proven:.1f} s" if self.whole else "NOT WHOLE",
            *self.shown.notes,
            f"{os.getloadavg()[0]:.0f} busy on {os.cpu_count()} cores",
        ]
        return "; ".join(filter(None, parts))


def run_drill(bed: Bed, spec: Drill, hit: str, tasks: Sequence[str] = TASKS) -> Outcome:
    """Run a drill on a host, then verify recovery with ``tasks``, which must all succeed."""
    problems: list[str] = []
    recovery_seconds = 0.0
    with run_counter_on_spared_hosts(bed, hit) as counter:
        begun = time.time()
        timings = spec.run(bed, hit)
        try:
            recovery_seconds = drill.wait_for_recovery(bed, timings.mended, spec.whole)
        except AssertionError as e:
            problems.append(str(e))
        for task in tasks:
            if (ran := bed.fab(task)).status:
                problems.append(f"{task}: {ran.out}{ran.err}")
            if task == "validate-overlay":
                proven = time.monotonic() - timings.mended
        try:
            counter.wait()
        except OverweaveError as e:
            problems.append(str(e))
        kept, anew = counter.figures(begun, of="kept"), counter.figures(begun, of="anew")
    problems += [
        f"a container on {name} joined after {seconds:.1f} s"
        for name, seconds in timings.joined.items()
        if seconds > spec.joins
    ]
    if kept.lost + anew.lost:
        problems.append("acknowledged writes are lost")
    if spec.keeps and kept.connections + kept.unanswered:
        problems.append("connections that were kept have broken")
    return Outcome(hit, timings, recovery_seconds, proven, kept, anew, tuple(problems))


def save_journals(bed: Bed, folder: Path) -> None:
    """Save the hosts' logs in a folder, for debugging."""
    folder.mkdir(parents=True, exist_ok=True)
    for host in bed.hosts:
        result = host.run(
            ("sh", "-c", "journalctl --no-pager -o short-precise -n 3000; docker logs consul 2>&1")
        )
        (folder / f"{host.name}.log").write_text(result.stdout)


def main(
    told: str, drills: Mapping[str, Drill], *, words: Sequence[str] = (), tasks: Sequence[str] = TASKS
) -> None:
    """Run drills on a deployment with the arguments ``words``. ``tasks`` is as for `run_drill`."""
    parser = argparse.ArgumentParser(description=told)
    parser.add_argument("--times", type=int, default=1)
    parser.add_argument("--only", choices=drills, action="append")
    parser.add_argument("--journals", type=Path, help="folder for the journals of what was not whole")
    wanted = parser.parse_args()
    failed = 0
    with drill.create_populated_bed(HOSTS, *words) as bed:
        for turn in range(1, wanted.times + 1):
            for name in wanted.only or drills:
                for hit in drills[name].hits(bed):
                    failed += not _run_and_report(
                        bed, f"{turn}: {name}", drills[name], hit, wanted.journals, tasks
                    )
    shutil.rmtree(bed.folder)
    sys.exit(1 if failed else 0)


def _run_and_report(
    bed: Bed, title: str, spec: Drill, hit: str, journals: Path | None, tasks: Sequence[str]
) -> bool:
    try:
        outcome = run_drill(bed, spec, hit, tasks)
        line, problems = str(outcome), outcome.wrong
    except (AssertionError, OverweaveError) as e:
        line, problems = "BROKEN OFF", (str(e),)
    print(f"{title}: {line}", flush=True)
    for problem in problems:
        print(f"    WRONG: {problem}", flush=True)
    if problems:
        if journals:
            save_journals(bed, journals / title.replace(" ", "-").replace(":", ""))
        if bed.fab("doctor").status:
            bed.fab("repair", "--yes")
    return not problems


if __name__ == "__main__":
    main(str(__doc__), DRILLS)
