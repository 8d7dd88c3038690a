"""Doctor and a deployment judge the fence by the kernel, and complete it on every member."""

from dataclasses import replace

import pytest
from tests.unit.checks.doctor.swarmed import SwarmOverlay

from overweave.backends.swarm.doctor.fence import check_fences
from overweave.core.findings import Severity
from overweave.fleet.places import locate_containers
from overweave.network.planning.fence import (
    RemoveFence,
    plan_fence_opening,
    plan_fence_upkeep,
    render_fence_files,
)
from overweave.remote.facts.installed.fence import SCRIPT, Fence

LOST, NOBODY = "192.0.2.99", frozenset()


def make_fence(address):
    only = frozenset({address})
    return Fence(render_fence_files(only), only, only, only, watched=True, enabled=True)


def add_fences(live, **fences):
    hosts = {name: replace(host, fence=fences.get(name, Fence())) for name, host in live.facts.hosts.items()}
    return replace(live, facts=replace(live.facts, hosts=hosts))


WHOLE = make_fence(LOST)


@pytest.mark.parametrize(
    ("fence", "severities"),
    [
        (WHOLE, []),
        (replace(WHOLE, in_policies=None), []),
        (replace(WHOLE, in_chain=NOBODY), [Severity.WARNING]),
        (replace(WHOLE, in_policies=NOBODY), [Severity.WARNING]),
        (replace(WHOLE, watched=False), [Severity.WARNING]),
        (replace(WHOLE, enabled=False), [Severity.WARNING]),
        (replace(WHOLE, files={**WHOLE.files, SCRIPT: "earlier"}), [Severity.WARNING]),
        (replace(WHOLE, in_chain=NOBODY, in_policies=NOBODY), [Severity.ERROR]),
        (replace(WHOLE, in_chain=NOBODY, in_policies=None), [Severity.ERROR]),
        (Fence(), [Severity.ERROR]),
    ],
)
def test_open_fence_is_an_error_and_a_weak_one_a_warning(fence, severities):
    live = add_fences(SwarmOverlay().live(), host1=WHOLE, host2=fence, host3=WHOLE)
    faults = list(check_fences(live, locate_containers(live)))
    assert [fault.finding.severity for fault in faults] == severities
    steps = list(plan_fence_upkeep(live.facts).steps)
    assert steps == [step for fault in faults for step in fault.remedies]
    assert [(step.host, step.addresses) for step in steps] == [("host2", (LOST,))] * len(severities)


def test_fence_against_a_returned_host_is_removed_and_not_repaired():
    live = SwarmOverlay().live()
    stale = replace(make_fence(live.facts.node("host3").address), watched=False)
    facts = add_fences(live, host1=stale).facts
    assert not plan_fence_upkeep(facts)
    assert [(type(step), step.host) for step in plan_fence_opening(facts)] == [(RemoveFence, "host1")]


def test_fence_against_a_node_outside_the_run_does_not_spread():
    overlay = SwarmOverlay()
    stale = make_fence(overlay.live().facts.node("host3").address)
    overlay.forget("host3")
    assert not plan_fence_upkeep(add_fences(overlay.live(), host1=stale).facts)
