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
    """Apply ``plan``, then each plan from ``plan_again`` until one is empty, and return all applied stages
    as one plan. Raises `NotConverged` with ``failure_message`` if work remains after ``rounds`` plans.

    ``confirm`` is called before each plan is applied, and may raise to stop. It returns whether it
    prompted the user. Since hosts may change during a prompt, the plan is then rebuilt, and confirmed
    again if it differs.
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
