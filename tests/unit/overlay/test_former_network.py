"""What is done after a network could not be replaced."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock, FakeEngine, FakeHost
from tests.golden.site import inventory_of
from tests.golden.test_plans import deployed

from overweave.core.errors import EngineError
from overweave.core.model import Access, Host
from overweave.core.parallel import Cancel
from overweave.overlay.changes import bring_back_anchors
from overweave.overlay.plan import plan_deployment
from overweave.overlay.session import Session
from overweave.remote.lock import FleetLock
from overweave.remote.steps import RemoveNetwork

FORMER = ["overlay", "global", ["10.99.0.0/16"], {}]


@pytest.fixture
def plan():
    """Of two hosts whose network has another subnet."""
    site = deployed(inventory_of(2))
    site.shared["overweave"] = FORMER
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
    return Session(fleet, facts, hosts, Cancel(), clock, lambda *_: None, FleetLock(clock))


def failed(session, plan):
    error = EngineError("creating network overweave: invalid", host="host1")
    bring_back_anchors(session, plan, error)
    return error.also


def test_anchors_run_again_on_the_former_network(session, plan):
    (removal,) = (step for step in plan[1].steps if isinstance(step, RemoveNetwork))
    for host in session.hosts.values():
        host.engine.create_network(removal.former)
    # Ctrl-C may be why it failed.
    session.cancel.set()
    assert failed(session, plan[1]) == ["network overweave is as it was before"]
    for name, host in session.hosts.items():
        assert host.engine.container(f"overweave-anchor-overweave-{name}")["State"]["Running"]
    assert failed(session, plan[1]) == ["network overweave is as it was before"]


def test_a_network_that_is_gone_comes_with_the_command_that_creates_it(session, plan):
    assert failed(session, plan[1]) == [
        "network overweave is gone: `docker network create --driver overlay --subnet 10.99.0.0/16 overweave` "
        "on host1 creates it as it was"
    ]


def test_a_failure_without_a_removal_is_left_as_it_is(session):
    site = deployed(inventory_of(2))
    assert failed(session, plan_deployment(site.facts())) == []
