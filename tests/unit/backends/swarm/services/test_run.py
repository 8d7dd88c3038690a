"""Who is asked for services."""

from __future__ import annotations

import pytest
from tests.unit import sessions
from tests.unit.overlay.doctor.swarmed import SwarmOverlay

from overweave.backends.swarm.managers import manager_of
from overweave.backends.swarm.services import run as services_run
from overweave.backends.swarm.services.site import Site
from overweave.core.errors import Refused, UsageError
from overweave.core.model import Fleet
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.syn_verdicts import is_red
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import SwarmFacts


@pytest.mark.parametrize(("swarm", "hint"), [(None, "add one to -H"), (SwarmFacts({}), "`fab doctor`")])
def test_without_a_leader_nobody_is(swarm, hint):
    with pytest.raises(Refused) as caught:
        manager_of(FleetFacts(Fleet(()), {}, swarm=swarm))
    assert hint in caught.value.hint


def test_a_manager_that_the_others_reach_is():
    overlay = SwarmOverlay()
    overlay.nodes[1] = {"manager": "unreachable"}
    overlay.nodes[2] = {"leader": True}
    assert manager_of(overlay.live().facts)[0] == "host2"


def test_one_host_has_nobody_to_be_reached_from():
    with pytest.raises(UsageError, match="a proof needs two hosts, and host1 is the only one here"):
        services_run.prove(sessions.Fleet(2, backend="swarm", store={}).begin().session("host1"))


@pytest.mark.parametrize(("address", "red"), [("10.0.0.1", True), ("fd00::1", False)])
def test_a_silent_routing_mesh_is_red_only_over_ipv4(address, red):
    site = Site(FleetFacts(Fleet(()), {}), "a", {"a": address}, {}, {}, {})
    verdict = site.through_mesh(Verdict(False, "no answer"))
    assert (verdict.ok, is_red(verdict)) == (False, red)
    assert site.through_mesh(Verdict(True, "")).ok
