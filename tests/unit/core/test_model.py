"""Tests of the model of a fleet's desired state."""

from __future__ import annotations

from overweave.core.model import Access, Fleet, Host


def test_cluster_store_runs_on_host_flagged_for_it_and_defaults_to_first_host():
    hosts = [Host(n, Access(n)) for n in "ab"]
    assert Fleet(tuple(hosts)).store_host.name == "a"
    assert Fleet((hosts[0], Host("b", Access("b"), store=True))).store_host.name == "b"
