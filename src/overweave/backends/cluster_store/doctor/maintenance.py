"""Does the store have a recent backup, and do its certificates expire soon?"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from overweave.backends.cluster_store import backup_timer
from overweave.backends.cluster_store.certificates import RENEW_DAYS, Issuer
from overweave.backends.cluster_store.facts.backup_timer import SERVICE, UNIT, BackupUnit
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.core.findings import Finding, error, warning
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.remote.facts.live import Live

CA_WARNING_DAYS = 365


def check_scheduled_backups(live: Live, places: Places) -> list[Fault]:
    """Warn about each host that runs a server of the store and does not make its scheduled backups."""
    return [
        Fault(warning("store.backups", seen, matters="no new backup is made", fix=fix, host=host))
        for host, host_facts in live.facts.hosts.items()
        if backup_timer.needs_backup_timer(live.fleet, host)
        and host in live.participating
        and host_facts.drop_in
        for seen, fix in _find_backup_timer_problems(
            host_facts.part(StoreHost).backup, live.fleet.store.backup.period_seconds
        )
    ]


def _find_backup_timer_problems(backup_unit: BackupUnit, period: int | None) -> Iterator[tuple[str, str]]:
    """Yield what is wrong with a host's backup timer, and the fix. ``period`` is the seconds between
    backups; with None, the newest backup's age is not checked."""
    if not backup_unit.runs:
        yield f"{UNIT} is not enabled, or does not run", "`overweave deploy-overlay` fixes this"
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
            f"the newest backup of the store is {_format_duration(age)} old, and one is due every "
            f"{_format_duration(period)}",
            f"`journalctl -u {SERVICE}` on the host says why; `systemctl start {SERVICE}` makes one now",
        )


def _format_duration(span: timedelta | int) -> str:
    seconds = span if isinstance(span, int) else int(span.total_seconds())
    hours = seconds // 3600
    if hours >= 48:
        return f"{hours // 24} days"
    return f"{hours} h" if hours else f"{seconds // 60} min"


def check_certificate_expiry(live: Live, places: Places) -> list[Fault]:
    """Report an error for each certificate that has expired or can't be read, and a warning for each that
    expires soon."""
    issuer = live.facts.part(ClusterFacts).issuer
    return [Fault(finding) for finding in _find_expiring_certificates(issuer)] if issuer else []


def _find_expiring_certificates(issuer: Issuer) -> Iterator[Finding]:
    for host, file in issuer.files.items():
        if file.expires is None:
            make_finding, seen = error, "its certificate file for the store has no valid certificate"
        elif file.expires <= issuer.now:
            make_finding, seen = error, f"its certificate for the store expired on {file.expires:%Y-%m-%d}"
        elif file.expires <= issuer.now + timedelta(days=RENEW_DAYS):
            make_finding, seen = warning, f"its certificate for the store expires on {file.expires:%Y-%m-%d}"
        else:
            continue
        matters = "once it has expired, agents and engines that start can't reach the store"
        fix = "`overweave deploy-overlay` gives it a new one"
        yield make_finding("store.certificates", seen, matters=matters, fix=fix, host=host)
    ca_expiry = issuer.authority.certificate.not_valid_after_utc
    if ca_expiry <= issuer.now + timedelta(days=CA_WARNING_DAYS):
        yield warning(
            "store.authority",
            f"the CA that signs the store's certificates expires on {ca_expiry:%Y-%m-%d}",
            matters="no certificate that it signs lasts longer",
            fix="`overweave rotate-certificates` makes a new one",
        )
