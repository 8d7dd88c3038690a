"""Tests when the changes of a deployment are committed."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeStore
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site
from tests.unit.operations.sites import add_project
from tests.unit.remote.steps.test_swarm import SwarmHosts

from overweave.backends.cluster_store.batches import plan_batched_restarts
from overweave.core.model import SWARM, Batch
from overweave.core.parallel import CancelFlag
from overweave.deploy.plan import plan_deployment
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.apply.fleet_context import StepContext
from overweave.remote.apply.run import apply
from overweave.remote.steps import PassGate, RestartEngine, Stage, make_plan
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


@pytest.mark.parametrize(
    ("members", "batches"), [([], ["1234"]), ([["web"]], ["134", "2"]), ([["web", "db"]], ["13", "2", "4"])]
)
def test_hosts_of_a_projects_cluster_are_in_different_batches(members, batches):
    site = make_deployed_site(inventory_of(4))
    add_project(site, members=members, services={"web": ["host1", "host2"], "db": ["host4"]})
    facts = site.facts()
    restarts = [RestartEngine(name, "its unit changed") for name in facts.fleet.names]
    advertise, _ = choose_advertise_addresses(facts)
    stages = plan_batched_restarts(facts, advertise, restarts, Batch(), already_restarted=[])
    gates = list_health_gates(make_plan(*stages))
    assert ["".join(host[-1] for host in gate.hosts) for gate in gates] == batches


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
