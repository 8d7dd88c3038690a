"""Do hosts back the store up, and is the newest backup recent?"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from overweave.backends.cluster_store import backup_timer
from overweave.core.findings import warning
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.live import Live
from overweave.remote.facts.store.backup_timer import SERVICE, UNIT, BackupUnit

MATTERS = "no new backup is made"


def scheduled(live: Live, places: Places) -> list[Fault]:
    """A warning for each host that runs a server of the store and makes no backups as it should."""
    return [
        Fault(warning("store.backups", seen, matters=MATTERS, fix=fix, host=host))
        for host, host_facts in live.facts.hosts.items()
        if backup_timer.is_wanted(live.fleet, host)
        and host in live.carrying
        and (isinstance(host_facts.unit, Unit) and host_facts.unit.drop_in)
        for seen, fix in _schedule_faults(host_facts.backup, live.fleet.store.backup.period)
    ]


def _schedule_faults(backup_unit: BackupUnit, period: int | None) -> Iterator[tuple[str, str]]:
    if not backup_unit.runs:
        yield f"{UNIT} is not enabled, or does not run", "`fab deploy-overlay` fixes this"
    elif backup_unit.failed:
        yield "the last backup of the store failed", f"`journalctl -u {SERVICE}` on the host says why"
    elif backup_unit.newest is None:
        if backup_unit.ended:
            yield (
                f"backups of the store were made, but none is in {backup_unit.folder}",
                f"`journalctl -u {SERVICE}` on the host says where they went",
            )
    elif (
        backup_unit.now
        and period
        and (age := backup_unit.now - backup_unit.newest.made) > timedelta(seconds=2 * period)
    ):
        yield (
            f"the newest backup of the store is {_duration(age)} old, and one is due every "
            f"{_duration(period)}",
            f"`journalctl -u {SERVICE}` on the host says why; `systemctl start {SERVICE}` makes one now",
        )


def _duration(span: timedelta | int) -> str:
    seconds = span if isinstance(span, int) else int(span.total_seconds())
    hours = seconds // 3600
    if hours >= 48:
        return f"{hours // 24} days"
    return f"{hours} h" if hours else f"{seconds // 60} min"
