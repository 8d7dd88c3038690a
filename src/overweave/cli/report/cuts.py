"""The connections that the policy of a plan would cut. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from rich.text import Text

from overweave.backends.routed.steps.policy import BlockedConnections, SetPolicy
from overweave.core.grouping import group_by_key
from overweave.core.wording import format_count
from overweave.remote.steps import Plan, abbreviate_names

from .truncation import format_host_names, render_omitted_count, split_at_limit


def format_rule_numbers(numbers: Sequence[int]) -> str:
    return f"rule{'s' if len(numbers) > 1 else ''} {abbreviate_names(map(str, numbers))}"


def _collect_cuts(plan: Plan) -> tuple[list[BlockedConnections], dict[str, list[str]]]:
    """Return the connections that the plan's access policy would block, and the hosts whose connections
    could not be read.

    Connections that are still open come first. The hosts are grouped by why reading failed.
    """
    steps = [step for step in plan.steps if isinstance(step, SetPolicy)]
    cuts = sorted((cut for step in steps for cut in step.cuts), key=lambda cut: -cut.open)
    return cuts, group_by_key((step.unread, step.host) for step in steps if step.unread)


def render_cuts(plan: Plan) -> Iterator[Text]:
    """Yield lines that list the connections which the plan's policy would cut."""
    cuts, unread = _collect_cuts(plan)
    shown, omitted = split_at_limit(cuts)
    if cuts:
        yield Text("connections that the policy cuts:", style="yellow")
    for cut in shown:
        counts = {"open": cut.open, "ended lately": cut.connections - cut.open}
        counts_text = ", ".join(f"{count} {state}" for state, count in counts.items() if count)
        yield Text(
            f"  {cut.client} -> {cut.server} {cut.port}: {counts_text}; by {format_rule_numbers(cut.rules)}"
        )
    yield from render_omitted_count(len(omitted), "flows")
    for reason, hosts in unread.items():
        yield Text(
            f"the policy may cut unlisted connections of {format_host_names(hosts)}: {reason}", style="yellow"
        )


def format_cut_warning(plan: Plan) -> str:
    """Return the warning to confirm before the plan is applied, or "" if the plan cuts no connection."""
    cuts, unread = _collect_cuts(plan)
    still_open = sum(cut.open for cut in cuts)
    ended = sum(cut.connections for cut in cuts) - still_open
    hosts = [host for unread_hosts in unread.values() for host in unread_hosts]
    parts = {
        f"cuts {format_count(still_open, 'open connection')}": still_open,
        f"forbids {format_count(ended, 'connection')} that ended lately": ended,
        f"may cut unlisted connections of {format_host_names(hosts)}": hosts,
    }
    effects = ", and ".join(part for part, applies in parts.items() if applies)
    return effects and f"The policy {effects}."
