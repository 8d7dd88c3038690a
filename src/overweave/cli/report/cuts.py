"""The connections that the policy of a plan would cut. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from rich.text import Text

from overweave.core.grouping import grouped
from overweave.core.wording import counted
from overweave.remote.steps import Plan, some
from overweave.remote.steps.policy import Cut, SetPolicy

from .summed_up import more, named, split


def rules(numbers: Sequence[int]) -> str:
    return f"rule{'s' * (len(numbers) > 1)} {some(map(str, numbers))}"


def _of(plan: Plan) -> tuple[list[Cut], dict[str, list[str]]]:
    """The cuts, open ones first; and the hosts that were not read, by the reason."""
    steps = [step for step in plan.steps if isinstance(step, SetPolicy)]
    cuts = sorted((cut for step in steps for cut in step.cuts), key=lambda cut: -cut.open)
    return cuts, grouped((step.unread, step.host) for step in steps if step.unread)


def lines(plan: Plan) -> Iterator[Text]:
    cuts, unread = _of(plan)
    shown, left = split(cuts)
    if cuts:
        yield Text("connections that the policy cuts:", style="yellow")
    for cut in shown:
        counts = {"open": cut.open, "ended lately": cut.connections - cut.open}
        how_many = ", ".join(f"{count} {state}" for state, count in counts.items() if count)
        yield Text(f"  {cut.client} -> {cut.server} {cut.port}: {how_many}; by {rules(cut.rules)}")
    yield from more(len(left), "flows")
    for why, hosts in unread.items():
        yield Text(f"the policy may cut unlisted connections of {named(hosts)}: {why}", style="yellow")


def question(plan: Plan) -> str:
    """What to ask before the plan is applied; "" if it cuts nothing."""
    cuts, unread = _of(plan)
    still_open = sum(cut.open for cut in cuts)
    ended = sum(cut.connections for cut in cuts) - still_open
    hosts = [host for its in unread.values() for host in its]
    parts = {
        f"cuts {counted(still_open, 'open connection')}": still_open,
        f"forbids {counted(ended, 'connection')} that ended lately": ended,
        f"may cut unlisted connections of {named(hosts)}": hosts,
    }
    said = ", and ".join(part for part, holds in parts.items() if holds)
    return said and f"The policy {said}."
