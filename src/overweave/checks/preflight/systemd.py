"""The running engine, and the systemd units around it: what would go wrong at a restart?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, note, warning
from overweave.core.model import Fleet
from overweave.core.printable import to_safe_line
from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.system.systemd import EngineUnitState

from .engine import LIVE_RESTORE

IGNORED_WARNING_KEYWORD = "cluster-store"
COPYING_STORAGE_DRIVERS = ("vfs", "native")
"""The drivers without layers: Docker's own, and the one of containerd's image store."""
CRASH_LOOP_RESTARTS = 3
"""An engine that systemd has restarted this often keeps dying."""


def check_engine_configuration(facts: FleetFacts) -> Iterator[Finding]:
    """Report harmful live-restore, slow storage drivers, and the engines' own warnings."""
    for name in facts.fleet.names:
        if engine := facts.engines.get(name):
            yield from _check_host_engine(facts.fleet, facts.hosts[name], engine)


def _check_host_engine(fleet: Fleet, host: HostFacts, engine: Engine) -> Iterator[Finding]:
    """Report one engine's harmful live-restore, slow storage driver and own warnings."""
    if LIVE_RESTORE.is_on(host) and (harm := backend_of(fleet).traits.harm_of_live_restore):
        fix = LIVE_RESTORE.format_disable_hint(host)
        yield warning("engine.live-restore", LIVE_RESTORE.seen, matters=harm, fix=fix, host=host.name)
    if engine.storage in COPYING_STORAGE_DRIVERS or engine.on_loop:
        copies = engine.storage in COPYING_STORAGE_DRIVERS
        drawback = "copies every layer in full" if copies else "keeps its data behind a loop device"
        yield warning(
            "engine.storage",
            f"the storage driver {to_safe_line(engine.storage, 40)} {drawback}",
            matters="it is slow and fills the disk: the engine fell back to it, or is configured to use it",
            fix=f"use {'overlayfs' if engine.in_containerd else 'overlay2'} on ext4 or xfs: see "
            "`storage-driver` in /etc/docker/daemon.json",
            host=host.name,
        )
    # Whoever chose a cluster store knows that it is deprecated.
    warnings = [
        to_safe_line(w, 120).removeprefix("WARNING: ")
        for w in engine.warnings
        if IGNORED_WARNING_KEYWORD not in w
    ]
    if warnings:
        text = "; ".join(warnings[:5])
        yield note("engine.warnings", f"the engine warns: {text}", host=host.name)


def check_engine_units(facts: FleetFacts) -> Iterator[Finding]:
    """Report the engines' systemd units that have failed, have changed on disk, or keep restarting."""
    for name, machine in facts.machines.items():
        for service in machine.services:
            yield from _check_unit_state(name, service)


def _check_unit_state(name: str, service: EngineUnitState) -> Iterator[Finding]:
    """Report a systemd unit of Docker on host ``name`` that has failed, has changed on disk, or keeps
    restarting."""
    if service.state == "failed":
        hit_start_limit = service.result == "start-limit-hit"
        yield warning(
            "engine.start-limit" if hit_start_limit else "engine.units",
            f"{service.name} has failed: {to_safe_line(service.result, 40)}",
            matters="systemd refuses to start it again until it is reset, which a deployment does"
            if hit_start_limit
            else "the engine may not start again",
            fix=f"`systemctl reset-failed {service.name}`, and see `journalctl -u {service.name}`",
            host=name,
        )
    if service.outdated:
        yield warning(
            "engine.reload",
            f"the files of {service.name} have changed since systemd read them",
            matters="a deployment would activate these changes, too",
            fix=f"see `systemctl cat {service.name}`, then `systemctl daemon-reload`",
            host=name,
        )
    if service.restarts >= CRASH_LOOP_RESTARTS:
        yield note(
            "engine.restarts",
            f"systemd has restarted {service.name} {service.restarts} times by itself",
            matters="it keeps dying: see `journalctl -u docker`",
            host=name,
        )
