"""The loop that applies a plan, gathers facts, and plans again until nothing is left."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.errors import OverweaveError
from overweave.remote.steps import Plan

ROUNDS = 6
"""The most plans in a row. One is enough if all engines run, else two."""
DIFFERENT = "the hosts still differ from what is wanted"
AGAIN = "run the same command again; if it stays so, see `journalctl -u docker` on the hosts"


def converge(
    plan: Plan,
    carry_out: Callable[[Plan], object],
    plan_again: Callable[[], Plan],
    *,
    rounds: int = ROUNDS,
    left: str = DIFFERENT,
    hint: str = AGAIN,
) -> Plan:
    """Returns all that was carried out. Raises `OverweaveError`, which says what is ``left``, if the plan
    is not empty after the last round."""
    done = Plan()
    for _ in range(rounds):
        if not plan:
            break
        carry_out(plan)
        done = Plan(done.stages + plan.stages)
        plan = plan_again()
    if plan:
        steps = "\n".join(f"    {step.host}: {step} ({step.why})" for step in plan.steps)
        raise OverweaveError(f"after the changes {left}:\n{steps}", hint=hint)
    return done
