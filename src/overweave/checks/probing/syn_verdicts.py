"""What names and SYN probes prove about a service. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from overweave.agent.probe.syn import CLOSED
from overweave.core.frozen import frozen
from overweave.core.ip import is_ipv6

from .service_tasks import PlacedService
from .syn_probes import SynProbe
from .verdict import Verdict

MAX_LISTED_NAMES = 5
UNRESOLVED_NAME_TEXT = "the name does not resolve"
ENGINE_ANSWERS_TEXT = (
    "the port is open, but over IPv6 the engine answers in the task's place: the routing mesh forwards only "
    "IPv4, and docker-proxy only complete connections"
)
NOT_LISTENING = "nothing listens at the port"


@frozen
class NotChecked(Verdict):
    """An inconclusive verdict: nothing failed, and nothing is proven. ``detail`` says why."""

    ok: bool = False
    detail: str = ""


def is_failed_verdict(verdict: Verdict | None) -> bool:
    """Return whether a verdict is missing or has failed. An inconclusive one has not failed."""
    return verdict is None or not (verdict.ok or isinstance(verdict, NotChecked))


def format_sorted_names(names: Iterable[str]) -> str:
    """Join the first few distinct names in sorted order, and count the rest."""
    listed = sorted(set(names))
    return ", ".join(listed[:MAX_LISTED_NAMES]) + (
        f" and {len(listed) - MAX_LISTED_NAMES} more" if len(listed) > MAX_LISTED_NAMES else ""
    )


def combine_verdicts(verdicts: Mapping[str, Verdict]) -> Verdict:
    """Merge the verdicts of one check from several places, keyed by place name, into the worst: failed before
    inconclusive before passed."""
    failures = {location: verdict for location, verdict in verdicts.items() if is_failed_verdict(verdict)}
    not_passed = failures or {location: verdict for location, verdict in verdicts.items() if not verdict.ok}
    if not not_passed:
        return Verdict(True, f"answers at {format_sorted_names(verdicts)}")
    detail = "; ".join(
        "at "
        + format_sorted_names(location for location, verdict in not_passed.items() if verdict.detail == text)
        + f": {text}"
        for text in sorted({verdict.detail for verdict in not_passed.values()})
    )
    return Verdict(False, detail) if failures else NotChecked(detail=detail)


def judge_name(resolved: Collection[str], expected: Collection[str]) -> Verdict:
    """Judge a DNS lookup: the name must have the addresses that the managers assigned, and no others."""
    if not resolved:
        return Verdict(False, UNRESOLVED_NAME_TEXT)
    lacking, stale = {*expected} - {*resolved}, {*resolved} - {*expected}
    wrong = ([f"lacks {format_sorted_names(lacking)}"] if lacking else []) + (
        [f"has the stale {format_sorted_names(stale)}"] if stale else []
    )
    return Verdict(not wrong, f"the name {' and '.join(wrong)}" if wrong else format_sorted_names(resolved))


def judge_probes(
    probes: Sequence[SynProbe],
    placed: PlacedService,
    watched: Collection[str],
    *,
    only_task: str = "",
    must_reach_all: bool = True,
    listens: bool = True,
) -> Verdict:
    """Judge whether the TCP SYN probes to one address and port reached the Swarm service ``placed``.

    They must reach the task ``only_task`` if it is given, else every task if ``must_reach_all`` is set,
    else any task. With ``listens``, the port must be open.

    ``watched`` names the tasks that were monitored for arriving probes. An answer without an observed
    arrival proves nothing: without IPVS the load balancer itself answers, and Docker holds published ports
    open.
    """
    tasks = {only_task} if only_task else {task.name for task in placed.service.running}
    unwatched = tasks - {*watched}
    lost = [probe for probe in probes if not probe.answer]
    missed = (
        format_sorted_names(
            map(placed.format_task_label, tasks - unwatched - {probe.task for probe in probes})
        )
        if must_reach_all
        else ""
    )
    if unanswering := format_sorted_names(
        placed.format_task_label(probe.task) for probe in lost if probe.task
    ):
        return Verdict(False, f"calls arrive at {unanswering}, and no answer comes back")
    if len(lost) == len(probes):
        return Verdict(False, "no answer")
    if lost:
        return Verdict(False, "some calls get no answer" + (f", and none reaches {missed}" if missed else ""))
    if misdirected := [
        probe for probe in probes if probe.task not in tasks and (probe.task or not unwatched)
    ]:
        if all(probe.answer == CLOSED for probe in misdirected):
            return Verdict(False, "calls are refused before they reach a task")
        if all(is_ipv6(probe.source) and not probe.task for probe in misdirected):
            return NotChecked(detail=ENGINE_ANSWERS_TEXT)
        return Verdict(False, "something else than the task answers")
    if listens and (closed := [probe for probe in probes if probe.answer == CLOSED]):
        closed_tasks = format_sorted_names(
            placed.format_task_label(probe.task) for probe in closed if probe.task
        )
        return Verdict(False, f"{NOT_LISTENING} in {closed_tasks}" if closed_tasks else "calls are refused")
    if missed:
        return Verdict(False, f"no call reaches {missed}")
    if unwatched:
        return NotChecked(detail="calls are answered, but not every task could be watched")
    return Verdict(
        True, f"calls reach {format_sorted_names(placed.format_task_label(probe.task) for probe in probes)}"
    )
