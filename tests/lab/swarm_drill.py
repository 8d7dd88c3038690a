"""What faults of a swarm cost containers that use its overlay all the time.

`python -m tests.lab.swarm_drill --times 3` runs all drills on five hosts of its own, three of them managers,
with a line for each. A counter counts meanwhile, on hosts that are not hit (`tests.lab.store_drill`).
"""

from __future__ import annotations

import time

from tests.lab import drill
from tests.lab.bed import Bed
from tests.lab.store_drill import (
    Drill,
    DrillTimings,
    list_other_hosts,
    main,
    measure_join_times,
    measure_joins_twice,
    power_off,
)

from overweave.lab import faults
from overweave.lab.waiting import wait_for

TASKS = ("validate-overlay", "doctor")
CUT_SECONDS = 60
JOIN_SECONDS = 60
"""A worker asks a manager to let a container join, and finds the next leader by and by."""
WORKERS = "host4,host5"
HEALED_SECONDS = 120
"""Managers that see each other again have no leader for up to 90 s (measured)."""
NODES = "docker node ls --format '{{.Hostname}} {{.ManagerStatus}}'"


def find_swarm_leader(bed: Bed) -> str:
    for host in bed.hosts:
        result = host.run(("sh", "-c", NODES))
        for line in result.stdout.splitlines() if result.ok else ():
            if line.endswith(" Leader"):
                return line.partition(" ")[0]
    raise AssertionError("no manager tells of a leader")


def kill_leader(bed: Bed, hit: str) -> DrillTimings:
    """Kill the leader's engine. systemd restarts it."""
    timings = DrillTimings()
    faults.kill_engine(bed.lab.host(hit))
    timings.broke()
    timings.mends()
    measure_joins_twice(bed, list_other_hosts(bed, hit), timings)
    return timings


def reboot_hosts(bed: Bed, hit: str) -> DrillTimings:
    """Reboot all affected hosts at once."""
    timings = DrillTimings()
    hosts = [bed.lab.host(name) for name in hit.split(",")]
    timings.broke()
    drill.power_off_hosts(hosts, hard=False)
    timings.mends()
    drill.power_on_hosts(hosts)
    timings.joined = measure_join_times(bed, list_other_hosts(bed), timings.mended)
    return timings


def partition_swarm(bed: Bed, hit: str) -> DrillTimings:
    """Cut the affected hosts off from the majority of managers. Traffic within each side must continue."""
    timings = DrillTimings()
    cut, rest = hit.split(","), list_other_hosts(bed, *hit.split(","))
    timings.broke()
    for name in cut:
        faults.cut_off_peers(bed.lab.host(name), *(bed.lab.host(peer).address for peer in rest))
    timings.joined = measure_join_times(bed, rest, timings.since)
    end = timings.since + CUT_SECONDS
    wait_for(lambda: time.monotonic() >= end, CUT_SECONDS + 5, "the time that they are cut off")
    for side in (cut, rest):
        assert (
            drill.find_unreachable_pairs(bed, {name: drill.get_app_address(bed, name) for name in side}) == []
        )
    for name in cut:
        faults.clear_faults(bed.lab.host(name))
    timings.mends()
    return timings


def pick_leader(bed: Bed) -> list[str]:
    return [find_swarm_leader(bed)]


DRILLS = {
    "the leader's engine is killed": Drill(kill_leader, pick_leader, joins=JOIN_SECONDS),
    "the leader's host is powered off": Drill(power_off, pick_leader, joins=JOIN_SECONDS),
    "both workers reboot at once": Drill(reboot_hosts, lambda bed: [WORKERS], joins=JOIN_SECONDS),
    "the leader and a worker are cut from the others": Drill(
        partition_swarm,
        lambda bed: [f"{find_swarm_leader(bed)},host5"],
        joins=JOIN_SECONDS,
        whole=HEALED_SECONDS,
    ),
}


if __name__ == "__main__":
    main(str(__doc__), DRILLS, words=("--backend", "swarm"), tasks=TASKS)
