"""The proof after a change: a red one is repeated, since engines that restarted may be late."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.protocols import Clock, Progress
from overweave.core.waiting import holds_within

from .matrix import Matrix

SETTLE_SECONDS = 35.0
"""An engine that restarted learns names, and where containers are, by the gossip's next full exchange at the
latest (30 s, memberlist). Both were seen that late once, on a loaded machine, where the store's host was a
batch of its own."""
SWARM_SETTLE_SECONDS = 75.0
"""Engines of a swarm whose gossip has split look for each other once a minute, and try for 10 s (moby,
`rejoinClusterBootStrap`). Until then, they don't know each other's names. Seen after a lost quorum."""
LATE = {"vxlan-swallowed", "names"}
"""Rules of diagnosis that also match an engine that is only late: its FDB entries and names become right."""
WRONG_ENTRIES = {"row-wrong", "row-missing", "other-address", "gossip-split"}
"""Rules whose causes can be repaired without harm, even where the entries are only late."""


def prove_until_settled(
    prove: Callable[[], Matrix],
    repair: Callable[[], object],
    *,
    clock: Clock,
    progress: Progress,
    seconds: float = SETTLE_SECONDS,
) -> Matrix:
    """Prove until it is green, and return the last proof. A red one is always repeated once, then for
    ``seconds`` while all its causes may be lateness. ``repair`` comes first if all are wrong entries."""
    last = prove()
    if not last.failed:
        return last

    def done() -> bool:
        nonlocal last
        progress("", f"{_why(last)}; proving again")
        if _all_causes_in(last, WRONG_ENTRIES):
            repair()
        last = prove()
        return not last.failed or not _all_causes_in(last, LATE | WRONG_ENTRIES)

    holds_within(seconds, done, clock)
    return last


def _why(matrix: Matrix) -> str:
    if _all_causes_in(matrix, {"names"}):
        return "some hosts don't know all names yet"
    if _all_causes_in(matrix, LATE):
        return "some hosts don't know yet where containers are"
    if _all_causes_in(matrix, WRONG_ENTRIES):
        return "FDB entries are wrong: repairing them"
    return "red right after the change"


def _all_causes_in(matrix: Matrix, rules: set[str]) -> bool:
    broken_rules = {cause.check or cause.rule for cause in matrix.causes}
    return bool(broken_rules) and broken_rules <= rules
