"""What users have beside an overlay is what it was when the overlay has come and gone."""

from __future__ import annotations

import pytest
from tests.lab import world
from tests.lab.bed import NOTHING_TO_DO, SLOT, bed_of, fresh
from tests.lab.marks import long

pytestmark = pytest.mark.lab


@pytest.fixture(params=["28", *long("20.10-consul", "26")])
def hosts(request, tmp_path):
    """Two hosts with an engine, and a user's world on them."""
    lab = fresh(f"w{SLOT}", hosts=2, subnet=f"10.99.{20 + SLOT}.0/24", engines=[request.param])
    with bed_of(lab, tmp_path) as bed:
        # A cluster store and a swarm can't be on one engine.
        world.begin(bed, swarm=request.param != "20.10-consul")
        yield bed


def test_all_that_a_user_has_is_there_runs_and_has_its_data(hosts):
    before = world.seen(hosts)
    hosts.deploy().ok()
    assert hosts.deploy().ok().out == NOTHING_TO_DO
    assert world.missed(before, world.seen(hosts)) == []
    hosts.fab("destroy-overlay", "--yes").ok()
    after = world.seen(hosts)
    assert (world.missed(before, after), world.missed(after, before)) == ([], [])
