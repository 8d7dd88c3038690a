"""The timer that backs up the store, on every host with a server of it. Pure.

Each of these hosts keeps its own backups, so that they survive the loss of any host. A backup is always a
consistent read. Otherwise a server that is cut off would save old data under a new name, and a good backup
would be deleted for it.
"""

from __future__ import annotations

from overweave.core.model import Fleet, Store
from overweave.core.render import read_bundled_script, render_template
from overweave.network.units import systemd_unit
from overweave.remote.steps import Step

from .facts.backup_timer import FOLDER, SCRIPT, SERVICE_FILE, UNIT, UNIT_FILE, BackupUnit

INSTALL_REASON = "it backs up the store"
MAX_DELAY_SECONDS = 1800
"""The limit of the delay that spreads the servers' backups over time."""


def render_backup_timer_files(store: Store) -> dict[str, str]:
    """Return the text of the backup script, its timer and its service, by path."""
    schedule = store.backup
    delay = min(MAX_DELAY_SECONDS, (schedule.period_seconds or 1200) // 20)
    return {
        SCRIPT: read_bundled_script("backends/cluster_store/save-store.sh"),
        UNIT_FILE: render_template(
            "backends/cluster_store/backup.timer.j2", calendar=schedule.calendar, delay=delay
        ),
        SERVICE_FILE: render_template(
            "backends/cluster_store/backup.service.j2",
            script=SCRIPT,
            folder=schedule.folder,
            keep=schedule.keep,
            port=store.port,
            form="" if store.runs_as_container else f" {store.run_as}",
        ),
    }


def needs_backup_timer(fleet: Fleet, host: str) -> bool:
    """Return whether a host needs the systemd timer for scheduled backups: they are enabled, and it runs a
    Consul server. There are no scheduled backups of etcd."""
    return fleet.store.backup.on and host in fleet.servers and not fleet.store.is_etcd


def plan_backup_timer(fleet: Fleet, host: str, backup_unit: BackupUnit) -> list[Step]:
    """Return the step, if needed, that installs, updates or removes a host's systemd timer for store
    backups. ``backup_unit`` is the timer's current state."""
    if needs_backup_timer(fleet, host):
        return systemd_unit.plan_unit_install(
            host, _to_installed_unit(backup_unit), render_backup_timer_files(fleet.store), INSTALL_REASON
        )
    why = "it is switched off" if host in fleet.servers else "the host has no server of the store"
    return plan_backup_timer_removal(host, backup_unit, why)


def plan_backup_timer_removal(host: str, backup_unit: BackupUnit, why: str) -> list[Step]:
    """Return the step that removes the timer, if it is installed. Its backups stay."""
    stay = f"; its backups stay in {backup_unit.folder}" if backup_unit.newest else ""
    return systemd_unit.plan_unit_removal(host, _to_installed_unit(backup_unit), why + stay)


def _to_installed_unit(backup_unit: BackupUnit) -> systemd_unit.InstalledUnit:
    """Convert the backup timer's state on a host to the form that the systemd unit planner takes."""
    return systemd_unit.InstalledUnit(UNIT, FOLDER, backup_unit.files, backup_unit.runs)
