"""What the probes from the anchors mean for the proof of a deployment."""

from __future__ import annotations

import pytest
from tests.unit.cli.report.fleets import fleet

from overweave.agent.records import ACCEPTED, FAILED, NO_TARGET, PASSED, TO_FLEET, TO_TARGET, Result
from overweave.overlay.check.egress import NO_ADDRESS, of_anchors, with_egress
from overweave.overlay.check.probes import Probed, Skipped
from overweave.overlay.proof.matrix import Egress
from overweave.remote.agent import NO_PYTHON


def result(check, state, problem="", **more):
    return Result(check, state, source_host="host1", source="anchor", problem=problem)._replace(**more)


@pytest.mark.parametrize(
    ("probed", "state", "detail"),
    [
        (Probed((result(TO_FLEET, PASSED),)), "passed", ""),
        (Probed((result(TO_FLEET, ACCEPTED, "no answer"),)), "accepted", "no answer"),
        (Probed((result(NO_TARGET, ACCEPTED, "nor its host"),)), "unmeasured", "nor its host"),
        (Probed(lost={"host1": NO_PYTHON}), "unmeasured", NO_PYTHON),
        (Probed(skipped=(Skipped("host1", "anchor", "it is paused"),)), "unmeasured", "it is paused"),
        (Probed((result(TO_FLEET, FAILED, "lost", source="of another network"),)), "unmeasured", NO_ADDRESS),
    ],
)
def test_what_is_not_red(probed, state, detail):
    proof = with_egress(fleet(2), tuple(of_anchors(probed, {"host1": "anchor"})))
    assert proof.egress == (Egress("host1", "another host", state, detail),)
    assert (proof.green, proof.causes) == (True, ())


@pytest.mark.parametrize("hosts", [1, 2])
def test_a_failure_is_red_and_has_a_cause(hosts):
    probed = Probed((result(TO_FLEET, PASSED), result(TO_TARGET, FAILED, "a reset", target="db:5432")))
    proof = with_egress(fleet(hosts), tuple(of_anchors(probed, {"host1": "anchor"})))
    assert (proof.failed, proof.summary) == (True, "NOT proven")
    (cause,) = proof.causes
    assert cause.summary.startswith("host1: its anchor container can't reach db:5432: a reset: `fab check` ")
