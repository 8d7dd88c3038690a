"""Shows the access that the policy of a plan adds and removes. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from rich.text import Text

from overweave.backends.routed.steps.policy import SetPolicy
from overweave.core.grouping import group_by_key
from overweave.remote.steps import Plan, abbreviate_names

from .truncation import format_host_names, join_truncated, render_omitted_count, split_at_limit


def _find_policy_steps(plan: Plan) -> list[SetPolicy]:
    return [step for step in plan.steps if isinstance(step, SetPolicy)]


def list_changes(plan: Plan) -> Iterator[Text]:
    """Yield summary lines about the traffic that a plan's access policy newly allows or forbids. Hosts that
    had different policies are listed separately."""
    steps = [step for step in _find_policy_steps(plan) if step.gained or step.lost]
    for (gained, lost), hosts in group_by_key(
        ((step.gained, step.lost), step.host) for step in steps
    ).items():
        yield Text(f"access that changes on {format_host_names(hosts)}:")
        for sign, lines, style in (("+", gained, "bold yellow"), ("-", lost, "")):
            shown, omitted = split_at_limit(lines)
            yield from (Text(f"  {sign} {line}", style=style) for line in shown)
            yield from render_omitted_count(len(omitted), f"with {sign}")
    if unprotected := [f"{name} on {step.host}" for step in steps for name in step.unprotected]:
        yield Text(
            f"running containers that lose all protection: {join_truncated(unprotected)}", style="bold yellow"
        )


def describe_widening(plan: Plan) -> str:
    """Return a sentence about the traffic that a plan's access policy newly allows; "" if there is none."""
    gained = dict.fromkeys(line for step in _find_policy_steps(plan) for line in step.gained)
    return f"The policy allows more than before: {abbreviate_names(gained)}." if gained else ""
