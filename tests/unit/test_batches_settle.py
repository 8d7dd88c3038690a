"""Which changes of a deployment stay, and from when on."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeStore
from tests.golden.site import Site, inventory_of
from tests.unit.remote.apply.test_swarm import Hosts

from overweave.core.model import SWARM, Batch
from overweave.core.parallel import Cancel
from overweave.overlay.plan import plan_deployment
from overweave.remote.apply.fleet_context import StepContext
from overweave.remote.apply.run import apply
from overweave.remote.steps import PassGate, Stage, make_plan
from overweave.remote.undo import UNDO_FOLDER

SWARMS = {"backend": SWARM, "store": {}}


def gates(made):
    return [step for step in made.steps if isinstance(step, PassGate)]


@pytest.mark.parametrize("its", [{}, SWARMS], ids=["a store", "a swarm"])
def test_all_of_a_first_deployment_is_taken_back_whatever_fails(its):
    site = Site(inventory_of(3, **its))
    made = plan_deployment(site.facts())
    assert all(stage.guarded or gates(stage) for stage in made.stages)
    assert [gate.later for gate in gates(made)] == ([] if its else [site.fleet.names])


def test_each_of_several_batches_stays_once_it_has_passed_its_gate():
    site = Site(inventory_of(3))
    found = gates(plan_deployment(site.facts(), batch=Batch(1)))
    assert [gate.later for gate in found] == [(), (), ()]


def test_a_host_that_lets_others_into_its_swarm_keeps_no_note_of_that(tmp_path):
    """It would throw them out again as soon as the run has ended."""
    hosts = Hosts(tmp_path)
    for host in hosts.hosts.values():
        for folder in ("/etc/systemd/system/multi-user.target.wants", "/var/lib"):
            host.path(folder).mkdir(parents=True)
    hosts.begin()
    world = StepContext(hosts.hosts, FakeStore(), hosts.clock, Cancel(), lambda host, text: None)
    apply(make_plan(Stage("worker", (hosts.join("b"),), guarded=True)), world)
    assert hosts.member("b").active
    assert [host.path(UNDO_FOLDER).exists() for host in hosts.hosts.values()] == [False] * 3
