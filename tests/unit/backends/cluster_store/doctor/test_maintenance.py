"""Doctor's findings about the store's certificates, before and after they expire."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from tests.golden.site import NOW
from tests.unit.checks.doctor.overlay import Overlay

from overweave.backends.cluster_store.certificates import parse_certificate
from overweave.backends.cluster_store.doctor.maintenance import check_certificate_expiry
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.core.findings import Severity
from overweave.fleet.places import locate_containers


def list_findings_after_days(days, change=lambda issuer: issuer):
    overlay = Overlay()
    live = overlay.live()
    issuer = change(replace(live.facts.part(ClusterFacts).issuer, now=NOW + timedelta(days=days)))
    live = replace(live, facts=live.facts.with_part(ClusterFacts, issuer=issuer))
    return [
        (f.finding.severity, f.finding.host, f.finding.seen, f.finding.fix)
        for f in check_certificate_expiry(live, locate_containers(live))
    ]


@pytest.mark.parametrize(
    ("days", "severity", "seen"),
    [
        (367, Severity.WARNING, "its certificate for the store expires on 2027-12-24"),
        (397, Severity.ERROR, "its certificate for the store expired on 2027-12-24"),
    ],
)
def test_expiring_certificate_warns_and_expired_certificate_is_error(days, severity, seen):
    fix = "`overweave deploy-overlay` gives it a new one"
    assert list_findings_after_days(days) == [(severity, f"host{n}", seen, fix) for n in (1, 2, 3)]


def test_certificate_valid_over_30_more_days_has_no_finding():
    assert list_findings_after_days(366) == []


def test_invalid_certificate_file_is_error():
    assert list_findings_after_days(
        0, lambda its: replace(its, files=its.files | {"host2": parse_certificate("")})
    ) == [
        (
            Severity.ERROR,
            "host2",
            "its certificate file for the store has no valid certificate",
            "`overweave deploy-overlay` gives it a new one",
        )
    ]


def test_ca_expiring_within_year_is_warning():
    assert list_findings_after_days(3300, lambda its: replace(its, files={})) == [
        (
            Severity.WARNING,
            "",
            "the CA that signs the store's certificates expires on 2036-11-19",
            "`overweave rotate-certificates` makes a new one",
        )
    ]
