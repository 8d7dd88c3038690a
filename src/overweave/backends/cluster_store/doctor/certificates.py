"""Do certificates of the store's agents or of engines expire soon?"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta

from overweave.core.findings import Finding, error, warning
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.remote.certificates import RENEW_DAYS, Issuer
from overweave.remote.facts.live import Live

AUTHORITY_DAYS = 365
MATTERS = "once it has expired, agents and engines that start can't reach the store"


def ending(live: Live, places: Places) -> list[Fault]:
    """An error for each certificate that has expired or can't be read, a warning for each that expires
    soon."""
    issuer = live.facts.issuer
    return [Fault(finding) for finding in _certificate_findings(issuer)] if issuer else []


def _certificate_findings(issuer: Issuer) -> Iterator[Finding]:
    for host, file in issuer.files.items():
        fix = "`fab deploy-overlay` gives it a new one"
        if file.expires is None:
            seen = "its certificate file for the store has no valid certificate"
            yield error("store.certificates", seen, matters=MATTERS, fix=fix, host=host)
        elif file.expires <= issuer.now:
            seen = f"its certificate for the store expired on {_day(file.expires)}"
            yield error("store.certificates", seen, matters=MATTERS, fix=fix, host=host)
        elif file.expires <= issuer.now + timedelta(days=RENEW_DAYS):
            seen = f"its certificate for the store expires on {_day(file.expires)}"
            yield warning("store.certificates", seen, matters=MATTERS, fix=fix, host=host)
    ends = issuer.authority.certificate.not_valid_after_utc
    if ends <= issuer.now + timedelta(days=AUTHORITY_DAYS):
        yield warning(
            "store.authority",
            f"the CA that signs the store's certificates expires on {_day(ends)}",
            matters="no certificate that it signs lasts longer",
            fix="`fab rotate-certificates` makes a new one",
        )


def _day(time: datetime) -> str:
    return f"{time:%Y-%m-%d}"
