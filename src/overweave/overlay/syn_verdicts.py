"""What names and SYN probes prove about a service. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from overweave.core.frozen import frozen
from overweave.core.ip import is_ipv6

from .proof.matrix import Verdict
from .service_tasks import Placed
from .syn_probes import CLOSED, SynProbe

MANY = 5
UNKNOWN = "the name does not resolve"
ENGINE_ANSWERS = (
    "the port is open, but over IPv6 the engine answers in the task's place: the routing mesh forwards only "
    "IPv4, and docker-proxy only complete connections"
)
NOT_LISTENING = "nothing listens at the port"


@frozen
class NotChecked(Verdict):
    """Nothing failed, and nothing is proven. ``detail`` says why."""

    ok: bool = False
    detail: str = ""


def is_red(verdict: Verdict | None) -> bool:
    return verdict is None or not (verdict.ok or isinstance(verdict, NotChecked))


def some(names: Iterable[str]) -> str:
    listed = sorted(set(names))
    return ", ".join(listed[:MANY]) + (f" and {len(listed) - MANY} more" if len(listed) > MANY else "")


def worst(verdicts: Mapping[str, Verdict]) -> Verdict:
    """One verdict for those of several places: red before not checked before green."""
    red = {at: its for at, its in verdicts.items() if is_red(its)}
    failed = red or {at: its for at, its in verdicts.items() if not its.ok}
    if not failed:
        return Verdict(True, f"answers at {some(verdicts)}")
    detail = "; ".join(
        f"at {some(at for at, its in failed.items() if its.detail == words)}: {words}"
        for words in sorted({its.detail for its in failed.values()})
    )
    return Verdict(False, detail) if red else NotChecked(detail=detail)


def judge_name(resolved: Collection[str], expected: Collection[str]) -> Verdict:
    """A name must have the addresses that the managers gave, and no others."""
    if not resolved:
        return Verdict(False, UNKNOWN)
    lacking, stale = {*expected} - {*resolved}, {*resolved} - {*expected}
    wrong = [f"lacks {some(lacking)}"] * bool(lacking) + [f"has the stale {some(stale)}"] * bool(stale)
    return Verdict(not wrong, f"the name {' and '.join(wrong)}" if wrong else some(resolved))


def judge_probes(
    probes: Sequence[SynProbe],
    placed: Placed,
    watched: Collection[str],
    *,
    only: str = "",
    every: bool = True,
    listens: bool = True,
) -> Verdict:
    """Judges the probes of one address and port. They must lead to the task ``only``, else to ``every``
    task, else to any. ``listens``: the port must be open.

    An answer alone proves nothing: without IPVS the balancer itself answers, and the engine holds published
    ports open.
    """
    tasks = {only} if only else {task.name for task in placed.service.running}
    blind = tasks - {*watched}
    lost = [probe for probe in probes if not probe.answer]
    missed = some(map(placed.label, tasks - blind - {probe.task for probe in probes})) if every else ""
    if mute := some(placed.label(probe.task) for probe in lost if probe.task):
        return Verdict(False, f"calls arrive at {mute}, and no answer comes back")
    if len(lost) == len(probes):
        return Verdict(False, "no answer")
    if lost:
        return Verdict(False, "some calls get no answer" + (f", and none reaches {missed}" if missed else ""))
    if misdirected := [probe for probe in probes if probe.task not in tasks and (probe.task or not blind)]:
        if all(probe.answer == CLOSED for probe in misdirected):
            return Verdict(False, "calls are refused before they reach a task")
        if all(is_ipv6(probe.source) and not probe.task for probe in misdirected):
            return NotChecked(detail=ENGINE_ANSWERS)
        return Verdict(False, "something else than the task answers")
    if listens and (closed := [probe for probe in probes if probe.answer == CLOSED]):
        where = some(placed.label(probe.task) for probe in closed if probe.task)
        return Verdict(False, f"{NOT_LISTENING} in {where}" if where else "calls are refused")
    if missed:
        return Verdict(False, f"no call reaches {missed}")
    if blind:
        return NotChecked(detail="calls are answered, but not every task could be watched")
    return Verdict(True, f"calls reach {some(placed.label(probe.task) for probe in probes)}")
