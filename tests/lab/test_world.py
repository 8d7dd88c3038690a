"""Deploying and destroying an overlay leaves users' containers, services and data unchanged."""

from __future__ import annotations

import pytest
from tests.lab import world
from tests.lab.bed import open_bed
from tests.lab.marks import mark_long
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab

pytestmark = pytest.mark.lab


@pytest.fixture(params=["28", *mark_long("20.10-consul", "26")])
def hosts(request, tmp_path):
    """Two hosts that run a user's workloads."""
    lab = create_fresh_lab(f"w{SLOT}", hosts=2, subnet=f"10.99.{20 + SLOT}.0/24", engines=[request.param])
    with open_bed(lab, tmp_path) as bed:
        # A cluster store and a swarm can't be on one engine.
        world.create_workloads(bed, swarm=request.param != "20.10-consul")
        yield bed


def test_deploy_and_destroy_preserve_user_workloads_and_data(hosts):
    before = world.snapshot_workloads(hosts)
    hosts.deploy().ok()
    assert hosts.deploy().ok().out == NOTHING_TO_DO
    assert world.list_changes(before, world.snapshot_workloads(hosts)) == []
    hosts.fab("destroy-overlay", "--yes").ok()
    after = world.snapshot_workloads(hosts)
    assert (world.list_changes(before, after), world.list_changes(after, before)) == ([], [])
