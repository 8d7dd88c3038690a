"""Who is asked for services."""

from __future__ import annotations

import pytest
from tests.unit import sessions
from tests.unit.overlay.doctor.swarmed import SwarmOverlay

from overweave.core.errors import Refused, UsageError
from overweave.core.model import Fleet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import SwarmFacts
from overweave.swarm.services import run as services_run
from overweave.swarm.services.site import manager_of


@pytest.mark.parametrize("swarm", [None, SwarmFacts({})])
def test_without_a_leader_nobody_is(swarm):
    with pytest.raises(Refused) as caught:
        manager_of(FleetFacts(Fleet(()), {}, swarm=swarm))
    assert caught.value.message == "none of the hosts given is a manager of a swarm with a leader"
    assert caught.value.hint == "`fab status` shows the managers: add one to -H"


def test_a_manager_that_the_others_reach_is():
    overlay = SwarmOverlay()
    overlay.nodes[1] = {"manager": "unreachable"}
    overlay.nodes[2] = {"leader": True}
    assert manager_of(overlay.live().facts) == "host2"


def test_one_host_has_nobody_to_be_reached_from():
    with pytest.raises(UsageError, match="a proof needs two hosts, and host1 is the only one here"):
        services_run.prove(sessions.Fleet(2, backend="swarm", store={}).begin().session("host1"))
