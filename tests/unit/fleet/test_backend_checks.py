"""Backends add checks to the shared ones, for preflight and for doctor."""

import pytest

from overweave.backends.cluster_store.checks import ClusterStoreChecks
from overweave.backends.swarm.checks import SwarmChecks
from overweave.checks.doctor import checks as doctor
from overweave.checks.preflight import checks as preflight
from overweave.fleet.interface.checks import FIRST, merge_checks


def test_backend_specific_checks_are_inserted_at_start_or_after_a_given_common_check():
    assert merge_checks("abc", {}) == list("abc")
    assert merge_checks("abc", {"b": "xy", FIRST: "z"}) == list("zabxyc")


@pytest.mark.parametrize("checks", [ClusterStoreChecks(), SwarmChecks()], ids=["store", "swarm"])
def test_merged_checks_have_no_duplicates_or_other_backends_checks(checks):
    folder = type(checks).__module__.rpartition(".")[0]
    for shared, added in ((preflight.CHECKS, checks.preflight()), (doctor.CHECKS, checks.doctor())):
        chosen = merge_checks(shared, added)
        assert {*chosen} == {*shared, *(check for group in added.values() for check in group)}
        assert len(chosen) == len({*chosen})
        owners = ("overweave.checks.", "overweave.network.", folder)
        assert all(check.__module__.startswith(owners) for check in chosen)
