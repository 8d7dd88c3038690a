"""Tests of the service proof's preconditions and of which manager is queried."""

from __future__ import annotations

import pytest
from tests.unit import sessions
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.backends.swarm.managers import require_manager
from overweave.backends.swarm.services import run as services_run
from overweave.backends.swarm.services.site import SwarmSite
from overweave.checks.probing.syn_verdicts import is_failed_verdict
from overweave.checks.probing.verdict import Verdict
from overweave.core.errors import Refused, UsageError
from overweave.core.model import Fleet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.swarm.nodes import SwarmFacts


@pytest.mark.parametrize(("swarm", "hint"), [(None, "add one to -H"), (SwarmFacts({}), "`overweave doctor`")])
def test_manager_selection_refuses_swarm_without_leader(swarm, hint):
    with pytest.raises(Refused) as caught:
        require_manager(FleetFacts(Fleet(()), {}, swarm=swarm))
    assert hint in caught.value.hint


def test_manager_selection_skips_unreachable_manager():
    overlay = SwarmOverlay()
    overlay.nodes[1] = {"manager": "unreachable"}
    overlay.nodes[2] = {"leader": True}
    assert require_manager(overlay.live().facts)[0] == "host2"


def test_service_connectivity_proof_is_refused_with_only_one_host():
    with pytest.raises(UsageError, match="a proof needs two hosts, and host1 is the only one here"):
        services_run.prove_temporary_services(
            sessions.FakeSessionFleet(2, backend="swarm", store={}).begin().session("host1")
        )


@pytest.mark.parametrize(("address", "red"), [("10.0.0.1", True), ("fd00::1", False)])
def test_unanswered_routing_mesh_port_counts_as_failure_over_ipv4_but_not_ipv6(address, red):
    site = SwarmSite(FleetFacts(Fleet(()), {}), "a", {"a": address}, {}, {}, {})
    verdict = site.adjust_mesh_verdict(Verdict(False, "no answer"))
    assert (verdict.ok, is_failed_verdict(verdict)) == (False, red)
    assert site.adjust_mesh_verdict(Verdict(True, "")).ok
