"""A proof that fails right after a change is retried, for a bounded time."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock

from overweave.backends.swarm.backend import SWARM_SETTLE_SECONDS
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import Cause, Matrix, PairResult
from overweave.checks.proof.retry import prove_until_settled
from overweave.fleet.interface.traits import SETTLE_SECONDS


def make_proof(*rules):
    """Return a proof that fails with these rules as its causes, or passes if there are none."""
    verdict = Verdict(not rules, "")
    pairs = [PairResult(a, b, {"icmp": verdict}, wanted=("icmp",)) for a, b in (("a", "b"), ("b", "a"))]
    return Matrix(
        "n", ("a", "b"), tuple(pairs), {}, causes=tuple(Cause(r, "a", "no reply", "") for r in rules)
    )


class ScriptedProofs:
    """A fake prover that returns ``proofs`` in turn and repeats the last. A proof takes ``each`` seconds."""

    def __init__(self, *proofs, each=2.0):
        self.proofs, self.each = list(proofs), each
        self.clock, self.done, self.said = FakeClock(), [], []

    def prove(self):
        self.done.append("prove")
        self.clock.now += self.each
        return self.proofs.pop(0) if len(self.proofs) > 1 else self.proofs[0]

    def mend(self):
        self.done.append("mend")

    def settled(self, **more):
        return prove_until_settled(
            self.prove, self.mend, clock=self.clock, progress=lambda _, what: self.said.append(what), **more
        )


def test_passed_connectivity_proof_is_not_retried():
    its = ScriptedProofs(make_proof())
    assert its.settled().green
    assert (its.done, its.said) == (["prove"], [])


@pytest.mark.parametrize(
    ("rule", "why", "mends"),
    [
        ("row-missing", "FDB entries are wrong: repairing them", True),
        ("gossip-split", "FDB entries are wrong: repairing them", True),
        ("names", "some hosts don't know all names yet", False),
        ("vxlan-swallowed", "some hosts don't know yet where containers are", False),
        ("silent-host", "red right after the change (a: no reply)", False),
    ],
)
@pytest.mark.parametrize("each", [2.0, 2 * SETTLE_SECONDS])
def test_failed_connectivity_proof_is_retried_at_least_once_whatever_the_cause(rule, why, mends, each):
    """Also where there was nothing to mend by then, and where a proof takes long."""
    its = ScriptedProofs(make_proof(rule), make_proof(), each=each)
    assert its.settled().green
    assert its.done == (["prove", "mend", "prove"] if mends else ["prove", "prove"])
    assert its.said == [f"{why}; proving again"]


def test_connectivity_proof_with_transient_failures_is_retried_until_it_passes():
    its = ScriptedProofs(*[make_proof("row-missing", "names")] * 4, make_proof())
    assert its.settled().green
    assert its.done.count("prove") == 5


def test_proof_during_which_the_network_converges_is_repeated_once():
    late, mixed = make_proof("vxlan-swallowed"), make_proof("silent-host")
    assert ScriptedProofs(late, mixed, make_proof()).settled().green
    assert ScriptedProofs(late, mixed, mixed, make_proof()).settled().failed


@pytest.mark.parametrize("each", [0.5, 20.0, 300.0])
def test_connectivity_proof_on_broken_network_stops_retrying_within_time_limit(each):
    closed = ScriptedProofs(make_proof("vxlan-port"), each=each)
    assert closed.settled().failed
    assert closed.done == ["prove", "prove"]

    never = ScriptedProofs(make_proof("row-missing"), each=each)
    assert never.settled().failed
    assert never.clock.now - never.clock.started <= SETTLE_SECONDS + 3 * each


def test_swarm_retry_window_outlasts_minute_of_gossip_delay():
    """The engines of a swarm look for each other only once a minute."""
    late = [make_proof("names")] * 10
    assert ScriptedProofs(*late, make_proof(), each=6.0).settled().failed
    assert ScriptedProofs(*late, make_proof(), each=6.0).settled(seconds=SWARM_SETTLE_SECONDS).green
