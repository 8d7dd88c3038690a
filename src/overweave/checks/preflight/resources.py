"""What a host needs besides an engine: disk space, the right time, and its own name."""

from __future__ import annotations

from collections.abc import Iterator
from shlex import quote
from statistics import median_low

from overweave.agent.model.engine_needs import advise_on_full_disk
from overweave.core.findings import Finding, error, warning
from overweave.core.image_names import normalise_image_name
from overweave.core.printable import to_safe_line
from overweave.network.engines.images import choose_probe_image
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.system.disks import LOGS_FOLDER, RUN_FULL_HINT, RUNTIME_FOLDER

MEGABYTE = 1_000_000
STORE_IMAGE_BYTES = 300 * MEGABYTE
PROBE_IMAGE_BYTES = 20 * MEGABYTE
"""How many bytes the engine needs at least for Consul's image and the probe's: the upload and the layers."""
AMPLE_FREE_BYTES = 500 * MEGABYTE
SMALL_FILES_BYTES = 4 * MEGABYTE
"""How many bytes small files need: a drop-in, records, an audit log, and those of containers."""
MIN_FREE_INODES = 2_000
MAX_SKEW_SECONDS = 30.0


def check_disk_space(facts: FleetFacts) -> Iterator[Finding]:
    for name in facts.machines:
        yield from _check_host_disks(facts, name)


def _check_host_disks(facts: FleetFacts, name: str) -> Iterator[Finding]:
    """Report a host's file systems that are read-only, or short of space or inodes."""
    fleet = facts.fleet
    images = facts.engines[name].images if name in facts.engines else frozenset()
    image_bytes = 0
    if normalise_image_name(choose_probe_image(fleet, facts.hosts[name])) not in images:
        image_bytes += PROBE_IMAGE_BYTES
    if name in fleet.agents and normalise_image_name(fleet.store.image) not in images:
        image_bytes += STORE_IMAGE_BYTES
    for disk in facts.machines[name].disks:
        path, min_free = disk.path, image_bytes if disk.for_images else SMALL_FILES_BYTES
        if path == RUNTIME_FOLDER:
            if disk.free < MEGABYTE or disk.inodes == 0:
                matters = "no container can start, and services can't keep their state"
                yield error("resources.disk", "/run is full", matters=matters, fix=RUN_FULL_HINT, host=name)
            continue
        make_room = f"make room: see `docker system df` and `du -xhd 2 $(stat -c %m {path})`"
        # A deployment works without its audit log, and warns once.
        make_finding = warning if path == LOGS_FOLDER else error
        if not disk.writable:
            yield make_finding(
                "resources.read-only",
                f"{path} can't be written to",
                matters="nobody could look up later what was changed here" if path == LOGS_FOLDER else "",
                fix=f"see `findmnt -T {path}` and, for errors of its disk, `dmesg`",
                host=name,
            )
        elif disk.free < min_free:
            yield make_finding(
                "resources.disk",
                f"{path} has {disk.free // MEGABYTE} MB free, and {min_free // MEGABYTE} MB are needed",
                fix=make_room,
                host=name,
            )
        elif disk.for_images and disk.free < SMALL_FILES_BYTES and not facts.placements:
            # The rule for projects reports this itself, and lets a drain or a rollback go ahead.
            yield error("resources.disk", f"{path} is full", fix=make_room, host=name)
        elif disk.for_images and image_bytes and disk.free < AMPLE_FREE_BYTES:
            yield warning(
                "resources.disk",
                f"{path} has only {disk.free // MEGABYTE} MB free",
                matters="a full disk stops the store and the engine",
                fix=make_room,
                host=name,
            )
        if disk.inodes is not None and disk.inodes < MIN_FREE_INODES:
            is_full = disk.for_images and not disk.inodes and not facts.placements
            yield (error if is_full else warning)(
                "resources.inodes",
                f"the file system of {path} can take {disk.inodes} more files",
                matters="an image has hundreds of files: the disk would be full with space left",
                fix=advise_on_full_disk(path, lacks_inodes=True),
                host=name,
            )


def check_clock_skew(facts: FleetFacts) -> Iterator[Finding]:
    readings = {name: m.clock for name, m in facts.machines.items() if m.clock is not None}
    if not readings:
        return
    # If two hosts differ, nobody knows which is right; of three, the two that agree are.
    median = median_low(reading.ahead for reading in readings.values())
    reference = min((r for r in readings.values() if r.ahead == median), key=lambda reading: reading.give)
    for name, reading in readings.items():
        skew = reading.ahead - reference.ahead
        if abs(skew) - reading.give - reference.give > MAX_SKEW_SECONDS:
            yield warning(
                "resources.clock",
                f"its clock is {abs(skew):.0f} s {'ahead of' if skew > 0 else 'behind'} the other hosts'",
                matters="certificates are not valid yet, or no longer (moby/moby#24078), and logs mislead",
                fix="`timedatectl set-ntp true`, or chrony",
                host=name,
            )


def check_own_name_resolves(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of hosts that can't resolve their own host name."""
    for name, host in facts.hosts.items():
        machine = facts.machines.get(name)
        if host.has_slow_sudo or (machine and machine.names.knows_itself is False):
            hostname = to_safe_line(host.identity.hostname, 64)
            yield warning(
                "resources.own-name",
                f"it can't resolve its own name, {hostname}",
                matters="each sudo waits for a name server, which makes every task slow"
                if host.has_slow_sudo
                else "sudo and the engine's gossip wait for an answer that never comes",
                fix=f"`echo 127.0.1.1 {quote(hostname)} | sudo tee -a /etc/hosts`"
                if host.has_slow_sudo
                else f"`echo 127.0.1.1 {quote(hostname)} >> /etc/hosts`",
                host=name,
            )
