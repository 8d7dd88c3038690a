"""The loop that applies a plan, gathers facts, and plans again until nothing is left."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.errors import OverweaveError
from overweave.remote.steps import Plan

MAX_ROUNDS = 6
"""The maximum number of plans in a row. One is enough if all engines run, else two."""
NOT_CONVERGED_MESSAGE = "the hosts still differ from what is wanted"
RETRY_HINT = "run the same command again; if it stays so, see `journalctl -u docker` on the hosts"


class NotConverged(OverweaveError):
    """The hosts still differ from the wanted state after the maximum number of plans was applied."""


def converge(
    plan: Plan,
    apply: Callable[[Plan], object],
    plan_again: Callable[[], Plan],
    *,
    confirm: Callable[[Plan], bool] = lambda plan: False,
    rounds: int = MAX_ROUNDS,
    failure_message: str = NOT_CONVERGED_MESSAGE,
    hint: str = RETRY_HINT,
) -> Plan:
    """Apply plans until nothing is left to do, and return all that was applied. Raises `NotConverged` with
    ``failure_message`` if the plan is not empty after the last round.

    ``confirm`` is called with each plan, and may raise to stop there. It returns whether a person had to
    answer. That takes time, so the plan is made again, and applied only if it is still the same.
    """
    applied = Plan()
    for _ in range(rounds):
        while plan and confirm(plan):
            confirmed, plan = plan, plan_again()
            if plan == confirmed:
                break
        if not plan:
            break
        apply(plan)
        applied = Plan(applied.stages + plan.stages)
        plan = plan_again()
    if plan:
        steps = "\n".join(f"    {step.host}: {step} ({step.why})" for step in plan.steps)
        raise NotConverged(f"after the changes {failure_message}:\n{steps}", hint=hint)
    return applied
