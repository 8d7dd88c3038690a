"""What a host needs besides an engine: disk space, the right time, and its own name."""

from __future__ import annotations

from collections.abc import Iterator
from shlex import quote
from statistics import median_low

from overweave.core.findings import Finding, error, warning
from overweave.core.image_names import listed_name
from overweave.core.printable import one_line
from overweave.overlay.images import probe_image
from overweave.remote.facts.disks import LOGS, MAKE_ROOM_IN_RUN, RUN
from overweave.remote.facts.fleet import FleetFacts

MEGA = 1_000_000
STORE_IMAGE = 300 * MEGA
PROBE_IMAGE = 20 * MEGA
"""How many bytes the engine needs at least for Consul's image and the probe's: the upload and the layers."""
AMPLE = 500 * MEGA
FILES = 4 * MEGA
"""How many bytes small files need: a drop-in, records, an audit log, and those of containers."""
INODES = 2_000
SKEW_SECONDS = 30.0


def disks(facts: FleetFacts) -> Iterator[Finding]:
    for name in facts.machines:
        yield from _lack_of_space(facts, name)


def _lack_of_space(facts: FleetFacts, name: str) -> Iterator[Finding]:
    fleet = facts.fleet
    images = facts.engines[name].images if name in facts.engines else frozenset()
    need = 0
    if listed_name(probe_image(fleet, facts.hosts[name])) not in images:
        need += PROBE_IMAGE
    if name in fleet.agents and listed_name(fleet.store.image) not in images:
        need += STORE_IMAGE
    for disk in facts.machines[name].disks:
        path, least = disk.path, need if disk.for_images else FILES
        if path == RUN:
            if disk.free < MEGA or disk.inodes == 0:
                matters = "no container can start, and services can't keep their state"
                yield error(
                    "resources.disk", "/run is full", matters=matters, fix=MAKE_ROOM_IN_RUN, host=name
                )
            continue
        make_room = f"make room: see `docker system df` and `du -xhd 2 $(stat -c %m {path})`"
        # A deployment works without its audit log, and warns once.
        grave = warning if path == LOGS else error
        if not disk.writable:
            yield grave(
                "resources.read-only",
                f"{path} can't be written to",
                matters="nobody could look up later what was changed here" if path == LOGS else "",
                fix=f"see `findmnt -T {path}` and, for errors of its disk, `dmesg`",
                host=name,
            )
        elif disk.free < least:
            yield grave(
                "resources.disk",
                f"{path} has {disk.free // MEGA} MB free, and {least // MEGA} MB are needed",
                fix=make_room,
                host=name,
            )
        elif disk.for_images and need and disk.free < AMPLE:
            yield warning(
                "resources.disk",
                f"{path} has only {disk.free // MEGA} MB free",
                matters="a full disk stops the store and the engine",
                fix=make_room,
                host=name,
            )
        if disk.inodes is not None and disk.inodes < INODES:
            yield warning(
                "resources.inodes",
                f"the file system of {path} can take {disk.inodes} more files",
                matters="an image has hundreds of files: the disk would be full with space left",
                fix=f"see `df -i {path}`; old images and containers go with `docker system prune`",
                host=name,
            )


def clocks(facts: FleetFacts) -> Iterator[Finding]:
    readings = {name: m.clock for name, m in facts.machines.items() if m.clock is not None}
    if not readings:
        return
    # If two hosts differ, nobody knows which is right; of three, the two that agree are.
    median = median_low(reading.ahead for reading in readings.values())
    middle = min((r for r in readings.values() if r.ahead == median), key=lambda reading: reading.give)
    for name, reading in readings.items():
        skew = reading.ahead - middle.ahead
        if abs(skew) - reading.give - middle.give > SKEW_SECONDS:
            yield warning(
                "resources.clock",
                f"its clock is {abs(skew):.0f} s {'ahead of' if skew > 0 else 'behind'} the other hosts'",
                matters="certificates are not valid yet, or no longer (moby/moby#24078), and logs mislead",
                fix="`timedatectl set-ntp true`, or chrony",
                host=name,
            )


def own_names(facts: FleetFacts) -> Iterator[Finding]:
    for name, machine in facts.machines.items():
        if machine.names.knows_itself is False:
            own = one_line(facts.hosts[name].identity.hostname, 64)
            yield warning(
                "resources.own-name",
                f"it can't resolve its own name, {own}",
                matters="sudo and the engine's gossip wait for an answer that never comes",
                fix=f"`echo 127.0.1.1 {quote(own)} >> /etc/hosts`",
                host=name,
            )
