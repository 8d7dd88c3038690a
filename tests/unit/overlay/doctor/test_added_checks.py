"""Backends add checks to the shared ones, for preflight and for doctor."""

import pytest

from overweave.backends.cluster_store.checks import ClusterStoreChecks
from overweave.backends.swarm.checks import SwarmChecks
from overweave.overlay.backend_checks import FIRST, merged
from overweave.overlay.doctor import checks as doctor
from overweave.overlay.preflight import checks as preflight


def test_added_checks_come_first_or_after_the_one_that_they_name():
    assert merged("abc", {}) == list("abc")
    assert merged("abc", {"b": "xy", FIRST: "z"}) == list("zabxyc")


@pytest.mark.parametrize("checks", [ClusterStoreChecks(), SwarmChecks()], ids=["store", "swarm"])
def test_every_check_of_a_backend_runs_once_and_none_is_of_another_backend(checks):
    folder = type(checks).__module__.rpartition(".")[0]
    for shared, added in ((preflight.CHECKS, checks.preflight()), (doctor.CHECKS, checks.doctor())):
        chosen = merged(shared, added)
        assert {*chosen} == {*shared, *(check for group in added.values() for check in group)}
        assert len(chosen) == len({*chosen})
        assert all(check.__module__.startswith(("overweave.overlay.", folder)) for check in chosen)
