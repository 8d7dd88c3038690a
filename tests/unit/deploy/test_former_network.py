"""Recovery after a failed replacement of the network."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock, FakeEngine, FakeHost
from tests.golden.site import inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.agent.model.former_subnets import FORMER_SUBNETS_FILE
from overweave.core.errors import EngineError
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.deploy.changes import restore_anchors
from overweave.deploy.plan import plan_deployment
from overweave.fleet.session import Session
from overweave.remote.host_lock import FleetLock
from overweave.remote.steps import RemoveNetwork
from overweave.remote.steps.context import StepContext

FORMER_NETWORK = ["overlay", "global", ["10.99.0.0/16"], {}]


@pytest.fixture
def plan():
    """Return the facts and the replacement plan of two hosts whose network has another subnet."""
    site = make_deployed_site(inventory_of(2))
    site.shared["overweave"] = FORMER_NETWORK
    return site.facts(), plan_deployment(site.facts(), replace_network=True)


@pytest.fixture
def session(tmp_path, plan):
    facts, _ = plan
    fleet = facts.fleet
    hosts = {name: FakeHost(Host(name, Access("10.0.0.1")), tmp_path / name) for name in fleet.names}
    for host in hosts.values():
        host.engine = FakeEngine(registry=["busybox:1.36"])
        host.engine.pull_image("busybox:1.36")
    clock = FakeClock()
    return Session(fleet, facts, hosts, CancelFlag(), clock, lambda *_: None, FleetLock(clock))


def recover_from_failure(session, plan):
    """Restore the anchors after an engine error, and return the remarks added to that error."""
    error = EngineError("creating network overweave: invalid", host="host1")
    restore_anchors(session, plan, error)
    return error.also


def test_failed_network_replacement_restarts_idle_anchor_containers_on_old_network(session, plan):
    (removal,) = (step for step in plan[1].steps if isinstance(step, RemoveNetwork))
    for host in session.hosts.values():
        host.engine.create_network(removal.former)
    # Ctrl-C may be why it failed.
    session.cancel.set()
    assert recover_from_failure(session, plan[1]) == ["network overweave is as it was before"]
    for name, host in session.hosts.items():
        assert host.engine.container(f"overweave-anchor-overweave-{name}")["State"]["Running"]
    assert recover_from_failure(session, plan[1]) == ["network overweave is as it was before"]


def test_every_host_notes_the_subnet_of_a_replaced_overlay(session, plan):
    (removal,) = (step for step in plan[1].steps if isinstance(step, RemoveNetwork))
    removal.run(StepContext(session.hosts, None, session.clock, session.cancel, session.progress))
    notes = [host.path(FORMER_SUBNETS_FILE).read_text() for host in session.hosts.values()]
    assert notes == ["10.99.0.0/16 overweave\n"] * 2


def test_lost_network_is_reported_with_recreate_command(session, plan):
    assert recover_from_failure(session, plan[1]) == [
        "network overweave is gone: `docker network create --driver overlay --subnet 10.99.0.0/16 overweave` "
        "on host1 creates it as it was"
    ]


def test_failure_without_network_removal_adds_no_recovery_message(session):
    site = make_deployed_site(inventory_of(2))
    assert recover_from_failure(session, plan_deployment(site.facts())) == []
