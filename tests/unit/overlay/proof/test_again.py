"""A red proof right behind a change is made again, and ends in bounded time where it stays red."""

from __future__ import annotations

import pytest
from tests.contract.fakes import FakeClock

from overweave.overlay.proof.again import SETTLE_SECONDS, SWARM_SETTLE_SECONDS, prove_until_settled
from overweave.overlay.proof.matrix import Cause, Matrix, Pair, Verdict


def proof(*rules):
    """Green, or red because of these."""
    verdict = Verdict(not rules, "")
    pairs = [Pair(a, b, {"icmp": verdict}, wanted=("icmp",)) for a, b in (("a", "b"), ("b", "a"))]
    return Matrix("n", ("a", "b"), tuple(pairs), {}, causes=tuple(Cause(r, "a", "", "") for r in rules))


class Behind:
    """A change. ``proofs`` come one after the other, the last one again and again; ``each`` takes seconds."""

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


def test_a_green_proof_is_made_once():
    its = Behind(proof())
    assert its.settled().green
    assert (its.done, its.said) == (["prove"], [])


@pytest.mark.parametrize(
    ("rule", "why", "mends"),
    [
        ("row-missing", "FDB entries are wrong: repairing them", True),
        ("gossip-split", "FDB entries are wrong: repairing them", True),
        ("names", "some hosts don't know all names yet", False),
        ("vxlan-swallowed", "some hosts don't know yet where containers are", False),
        ("silent-host", "red right after the change", False),
    ],
)
@pytest.mark.parametrize("each", [2.0, 2 * SETTLE_SECONDS])
def test_a_red_one_is_followed_by_another_whatever_it_is_red_for(rule, why, mends, each):
    """Also where there was nothing to mend by then, and where a proof takes long."""
    its = Behind(proof(rule), proof(), each=each)
    assert its.settled().green
    assert its.done == ["prove", *["mend"] * mends, "prove"]
    assert its.said == [f"{why}; proving again"]


def test_what_may_come_late_gets_time_for_it():
    its = Behind(*[proof("row-missing", "names")] * 4, proof())
    assert its.settled().green
    assert its.done.count("prove") == 5


@pytest.mark.parametrize("each", [0.5, 20.0, 300.0])
def test_a_network_that_is_broken_is_red_in_bounded_time(each):
    closed = Behind(proof("vxlan-port"), each=each)
    assert closed.settled().failed
    assert closed.done == ["prove", "prove"]

    never = Behind(proof("row-missing"), each=each)
    assert never.settled().failed
    assert never.clock.now - never.clock.started <= SETTLE_SECONDS + 3 * each


def test_engines_of_a_swarm_look_for_each_other_once_a_minute():
    late = [proof("names")] * 10
    assert Behind(*late, proof(), each=6.0).settled().failed
    assert Behind(*late, proof(), each=6.0).settled(seconds=SWARM_SETTLE_SECONDS).green
