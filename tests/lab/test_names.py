"""Hosts whose names are too long for DNS, or have letters that Docker does not accept in names."""

from __future__ import annotations

import pytest
from tests.lab.bed import GREEN, NOTHING_TO_DO, as_made

pytestmark = [pytest.mark.lab, pytest.mark.long]

LONG = "production-docker-worker-node-in-eu-central-1a-number-000001"
NAMES = (LONG, "büro1", "web1.production.eu-central-1.compute.internal")


def test_hosts_with_names_that_no_container_can_have(clean):
    assert len(LONG) == 60
    before = clean.state()
    clean.undo += [lambda: clean.do("host1", "hostname host1"), clean.make_clean]
    # Engines and agents of the store know each other by their machines' names.
    clean.do("host1", f"hostname {LONG}")
    wanted = clean.wanted()
    named = wanted | {"hosts": dict(zip(NAMES, wanted["hosts"].values(), strict=True))}
    file = clean.write("names.yml", named)
    assert GREEN in clean.deploy(inventory=file).ok().out
    assert GREEN in clean.fab("validate-overlay", inventory=file).ok().out
    status = clean.fab("status", inventory=file).ok().out
    assert all(name in status for name in NAMES)
    assert clean.deploy(inventory=file).ok().out == NOTHING_TO_DO
    clean.fab("doctor", inventory=file).ok()
    clean.fab("destroy-overlay", "--yes", inventory=file).ok()
    assert as_made(clean.state()) == as_made(before)
