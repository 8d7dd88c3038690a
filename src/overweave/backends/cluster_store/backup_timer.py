"""The timer that backs up the store, on every host with a server of it. Pure.

Each of these hosts keeps its own backups, so that they survive the loss of any host. A backup is always a
consistent read. Otherwise a server that is cut off would save old data under a new name, and a good backup
would be deleted for it.
"""

from __future__ import annotations

from overweave.core.model import Fleet, Store
from overweave.core.render import render, script
from overweave.overlay import systemd_unit
from overweave.remote.facts.store.backup_timer import (
    FOLDER,
    SCRIPT,
    SERVICE_FILE,
    UNIT,
    UNIT_FILE,
    BackupUnit,
)
from overweave.remote.steps import Step

WHY = "it backs up the store"
LONGEST_DELAY = 1800
"""The most seconds by which the servers' backups are spread."""


def files(store: Store) -> dict[str, str]:
    """The text of the files on a host, by path."""
    schedule = store.backup
    delay = min(LONGEST_DELAY, (schedule.period or 1200) // 20)
    return {
        SCRIPT: script("save-store.sh"),
        UNIT_FILE: render("backup.timer.j2", calendar=schedule.calendar, delay=delay),
        SERVICE_FILE: render(
            "backup.service.j2",
            script=SCRIPT,
            folder=schedule.folder,
            keep=schedule.keep,
            port=store.port,
            form="" if store.in_engine else f" {store.run_as}",
        ),
    }


def is_wanted(fleet: Fleet, host: str) -> bool:
    """Whether a host needs the timer. Only Consul is backed up, not etcd."""
    return fleet.store.backup.on and host in fleet.servers and not fleet.store.in_etcd


def update(fleet: Fleet, host: str, backup_unit: BackupUnit) -> list[Step]:
    """The step that installs, updates or removes the timer of a host; none if nothing differs."""
    if is_wanted(fleet, host):
        return systemd_unit.install(host, _installed(backup_unit), files(fleet.store), WHY)
    why = "it is switched off" if host in fleet.servers else "the host has no server of the store"
    return remove(host, backup_unit, why)


def remove(host: str, backup_unit: BackupUnit, why: str) -> list[Step]:
    """The step that removes the timer; none if there is none. Its backups stay."""
    stay = f"; its backups stay in {backup_unit.folder}" if backup_unit.newest else ""
    return systemd_unit.remove(host, _installed(backup_unit), why + stay)


def _installed(backup_unit: BackupUnit) -> systemd_unit.Installed:
    return systemd_unit.Installed(UNIT, FOLDER, backup_unit.files, backup_unit.runs)
