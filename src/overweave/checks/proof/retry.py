"""Repeats a failed proof after a change, since restarted engines may need time to converge."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.protocols import Clock, Progress
from overweave.core.waiting import holds_within
from overweave.fleet.interface.traits import SETTLE_SECONDS

from .matrix import Matrix

TRANSIENT_RULES = {"vxlan-swallowed", "names"}
"""Rules of diagnosis that also match an engine that is only late: its FDB entries and names become right."""
REPAIRABLE_RULES = {"row-wrong", "row-missing", "other-address", "gossip-split"}
"""Rules whose causes can be repaired without harm, even where the entries are only late."""


def prove_until_settled(
    prove: Callable[[], Matrix],
    repair: Callable[[], object],
    *,
    clock: Clock,
    progress: Progress,
    seconds: float = SETTLE_SECONDS,
) -> Matrix:
    """Repeat the connectivity test ``prove`` until it passes, and return the last result.

    A failed test is always repeated once, and then for up to ``seconds``, until two tests in a row have a
    lasting cause. One is not enough: if the network converges during a test, only its early probes fail,
    which looks like a different fault. ``repair`` is called before a repeat if all causes can be fixed
    harmlessly, such as wrong FDB entries.
    """
    last = prove()
    if not last.failed:
        return last

    def retry_proof() -> bool:
        """Run the connectivity test again, after a repair if one applies, and return whether to stop
        retrying."""
        nonlocal last
        progress("", f"{_describe_retry_reason(last)}; proving again")
        if _are_all_causes_in(last, REPAIRABLE_RULES):
            repair()
        previous, last = last, prove()
        rules = TRANSIENT_RULES | REPAIRABLE_RULES
        return not last.failed or not any(_are_all_causes_in(matrix, rules) for matrix in (previous, last))

    holds_within(seconds, retry_proof, clock)
    return last


def _describe_retry_reason(matrix: Matrix) -> str:
    """Return a progress message that says why a failed connectivity test is repeated."""
    if _are_all_causes_in(matrix, {"names"}):
        return "some hosts don't know all names yet"
    if _are_all_causes_in(matrix, TRANSIENT_RULES):
        return "some hosts don't know yet where containers are"
    if _are_all_causes_in(matrix, REPAIRABLE_RULES):
        return "FDB entries are wrong: repairing them"
    symptom = "".join(f" ({cause.place}: {cause.seen})" for cause in matrix.causes[:1])
    return f"red right after the change{symptom}"


def _are_all_causes_in(matrix: Matrix, rules: set[str]) -> bool:
    """Return whether a connectivity test has diagnosed causes, and all come from the named diagnosis
    ``rules``."""
    broken_rules = {cause.check or cause.rule for cause in matrix.causes}
    return bool(broken_rules) and broken_rules <= rules
