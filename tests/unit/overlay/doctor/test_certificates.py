"""What is told of certificates before they end, and behind it."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from tests.golden.site import NOW
from tests.unit.overlay.doctor.overlay import Overlay

from overweave.backends.cluster_store.doctor.maintenance import ending
from overweave.core.findings import Severity
from overweave.overlay.doctor.places import find
from overweave.remote.certificates import parse_certificate


def told(days, change=lambda issuer: issuer):
    overlay = Overlay()
    live = overlay.live()
    issuer = change(replace(live.facts.issuer, now=NOW + timedelta(days=days)))
    live = replace(live, facts=replace(live.facts, issuer=issuer))
    return [
        (f.finding.severity, f.finding.host, f.finding.seen, f.finding.fix) for f in ending(live, find(live))
    ]


@pytest.mark.parametrize(
    ("days", "severity", "seen"),
    [
        (367, Severity.WARNING, "its certificate for the store expires on 2027-12-24"),
        (397, Severity.ERROR, "its certificate for the store expired on 2027-12-24"),
    ],
)
def test_one_that_ends_soon_and_one_that_has_ended(days, severity, seen):
    fix = "`fab deploy-overlay` gives it a new one"
    assert told(days) == [(severity, f"host{n}", seen, fix) for n in (1, 2, 3)]


def test_one_that_lasts_is_not_told():
    assert told(366) == []


def test_one_that_does_not_work():
    assert told(0, lambda its: replace(its, files=its.files | {"host2": parse_certificate("")})) == [
        (
            Severity.ERROR,
            "host2",
            "its certificate file for the store has no valid certificate",
            "`fab deploy-overlay` gives it a new one",
        )
    ]


def test_an_authority_that_ends_within_a_year():
    assert told(3300, lambda its: replace(its, files={})) == [
        (
            Severity.WARNING,
            "",
            "the CA that signs the store's certificates expires on 2036-11-19",
            "`fab rotate-certificates` makes a new one",
        )
    ]
