"""Tests when the changes of a deployment are committed."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeStore
from tests.golden.site import Site, inventory_of
from tests.unit.remote.steps.test_swarm import SwarmHosts

from overweave.core.model import SWARM, Batch
from overweave.core.parallel import CancelFlag
from overweave.deploy.plan import plan_deployment
from overweave.remote.apply.fleet_context import StepContext
from overweave.remote.apply.run import apply
from overweave.remote.steps import PassGate, Stage, make_plan
from overweave.remote.undo import UNDO_FOLDER

SWARM_SETTINGS = {"backend": SWARM, "store": {}}


def list_health_gates(plan):
    return [step for step in plan.steps if isinstance(step, PassGate)]


@pytest.mark.parametrize("its", [{}, SWARM_SETTINGS], ids=["a store", "a swarm"])
def test_first_deployment_can_be_rolled_back_from_every_stage(its):
    site = Site(inventory_of(3, **its))
    plan = plan_deployment(site.facts())
    assert all(stage.guarded or list_health_gates(stage) for stage in plan.stages)
    assert [gate.later for gate in list_health_gates(plan)] == ([] if its else [site.fleet.names])


def test_changes_of_each_host_batch_become_final_once_it_passes_its_health_check():
    site = Site(inventory_of(3))
    found = list_health_gates(plan_deployment(site.facts(), batch=Batch(1)))
    assert [gate.later for gate in found] == [(), (), ()]


def test_successful_swarm_join_leaves_no_rollback_script_on_any_host(tmp_path):
    """A leftover record would remove the new nodes as soon as the run has ended."""
    hosts = SwarmHosts(tmp_path)
    for host in hosts.hosts.values():
        for folder in ("/etc/systemd/system/multi-user.target.wants", "/var/lib"):
            host.path(folder).mkdir(parents=True)
    hosts.begin()
    world = StepContext(hosts.hosts, FakeStore(), hosts.clock, CancelFlag(), lambda host, text: None)
    apply(make_plan(Stage("worker", (hosts.join("b"),), guarded=True)), world)
    assert hosts.member("b").active
    assert [host.path(UNDO_FOLDER).exists() for host in hosts.hosts.values()] == [False] * 3
