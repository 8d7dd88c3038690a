"""Hosts whose names are too long for DNS, or have letters that Docker does not accept in names."""

from __future__ import annotations

import pytest
from tests.lab.host_state import get_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO

pytestmark = [pytest.mark.lab, pytest.mark.long]

LONG_HOST_NAME = "production-docker-worker-node-in-eu-central-1a-number-000001"
NAMES = (LONG_HOST_NAME, "büro1", "web1.production.eu-central-1.compute.internal")


def test_overlay_deploys_on_hosts_with_long_or_non_ascii_names(clean):
    assert len(LONG_HOST_NAME) == 60
    before = clean.state()
    clean.undo += [lambda: clean.do("host1", "hostname host1"), clean.make_clean]
    # Engines and agents of the store know each other by their machines' names.
    clean.do("host1", f"hostname {LONG_HOST_NAME}")
    wanted = clean.wanted()
    named = wanted | {"hosts": dict(zip(NAMES, wanted["hosts"].values(), strict=True))}
    file = clean.write("names.yml", named)
    assert ALL_PAIRS_GREEN in clean.deploy(inventory=file).ok().out
    assert ALL_PAIRS_GREEN in clean.fab("validate-overlay", inventory=file).ok().out
    status = clean.fab("status", inventory=file).ok().out
    assert all(name in status for name in NAMES)
    assert clean.deploy(inventory=file).ok().out == NOTHING_TO_DO
    clean.fab("doctor", inventory=file).ok()
    clean.fab("destroy-overlay", "--yes", inventory=file).ok()
    assert get_persistent_state(clean.state()) == get_persistent_state(before)
