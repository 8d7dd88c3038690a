"""What the probes from the anchors mean for the proof of a deployment."""

from __future__ import annotations

import pytest
from tests.unit.cli.report.fleets import make_fleet_proof

from overweave.agent.model.records import ACCEPTED, FAILED, NO_TARGET, PASSED, TO_FLEET, TO_TARGET, Result
from overweave.checks.probing.check_probes import ProbeOutcome, SkippedContainer
from overweave.checks.proof.egress import NO_ADDRESS_REASON, add_egress_results, extract_anchor_egress
from overweave.checks.proof.matrix import EgressResult
from overweave.remote.agent import NO_PYTHON


def make_probe_result(check, state, problem="", **more):
    return Result(check, state, source_host="host1", source="anchor", problem=problem)._replace(**more)


@pytest.mark.parametrize(
    ("probed", "state", "detail"),
    [
        (ProbeOutcome((make_probe_result(TO_FLEET, PASSED),)), "passed", ""),
        (ProbeOutcome((make_probe_result(TO_FLEET, ACCEPTED, "no answer"),)), "accepted", "no answer"),
        (
            ProbeOutcome((make_probe_result(NO_TARGET, ACCEPTED, "nor its host"),)),
            "unmeasured",
            "nor its host",
        ),
        (ProbeOutcome(lost={"host1": NO_PYTHON}), "unmeasured", NO_PYTHON),
        (
            ProbeOutcome(skipped=(SkippedContainer("host1", "anchor", "it is paused"),)),
            "unmeasured",
            "it is paused",
        ),
        (
            ProbeOutcome((make_probe_result(TO_FLEET, FAILED, "lost", source="of another network"),)),
            "unmeasured",
            NO_ADDRESS_REASON,
        ),
    ],
)
def test_connectivity_proof_passes_if_egress_works_is_unmeasured_or_is_allowed_to_fail(probed, state, detail):
    proof = add_egress_results(make_fleet_proof(2), tuple(extract_anchor_egress(probed, {"host1": "anchor"})))
    assert proof.egress == (EgressResult("host1", "another host", state, detail),)
    assert (proof.green, proof.causes) == (True, ())


@pytest.mark.parametrize("hosts", [1, 2])
def test_failed_egress_probe_fails_connectivity_proof_and_names_unreachable_target(hosts):
    probed = ProbeOutcome(
        (
            make_probe_result(TO_FLEET, PASSED),
            make_probe_result(TO_TARGET, FAILED, "a reset", target="db:5432"),
        )
    )
    proof = add_egress_results(
        make_fleet_proof(hosts), tuple(extract_anchor_egress(probed, {"host1": "anchor"}))
    )
    assert (proof.failed, proof.summary) == (True, "NOT proven")
    (cause,) = proof.causes
    assert cause.summary.startswith(
        "host1: its anchor container can't reach db:5432: a reset: `overweave check` "
    )
