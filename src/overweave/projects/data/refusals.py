"""Words the refusals about data, each with the options that would let the run go on. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from overweave.agent.model.data_keys import describe_data, parse_key
from overweave.core.compose import ServiceGroup
from overweave.core.errors import Refused
from overweave.core.grouping import group_by_key
from overweave.core.wording import format_time

from .cases import Case
from .choices import Choices
from .copies import Copy, State, join_hosts
from .memory import Places
from .rules import ANSWERS, Answer, Found, Situation
from .ways import list_ways


def make_refusals(
    cases: Iterable[Case], choices: Choices, places: Places, groups: Iterable[ServiceGroup] = ()
) -> Iterator[Refused]:
    """Yield a refusal for each service with cases that have no answer. The ``groups`` are placed as one."""
    ties = {name: group.services for group in groups for name in group.services}
    for service, own in group_by_key((case.services[0], case) for case in cases).items():
        lines = dict.fromkeys(line for case in own for line in _describe_case(case, choices, places))
        ways = list_ways(service, ties.get(service, [service]), own, choices)
        yield Refused("\n  ".join(lines), hint="\n  -> ".join(ways))


def _describe_case(case: Case, choices: Choices, places: Places) -> Iterator[str]:
    yield _describe_situation(case, choices)
    if case.situation is Situation.DROPPED and parse_key(case.source_key).target:
        yield "neither its files nor its image declare that volume any more"
    if case.image_volumes:
        yield f"its new image keeps its data at {', '.join(case.image_volumes)}, where it would start empty"
    if case.key and places[case.key]["next"]:
        yield f"an earlier run has not finished its move to {', '.join(places[case.key]['next'])}"
    for copy in case.arriving:
        if copy in case.unmounted:
            if copy.data.missing_disk not in copy.data.loss:
                yield _describe_missing_disk(copy)
        elif copy.data.has_data and copy.state is not State.LOST:
            fixed = ", which only you can move away" if case.describe(copy) is Found.FIXED else ""
            fixed = f"; {copy.data.obstacle}" if copy.data.obstacle else fixed
            yield f"{copy.host} has {_describe_copy(copy, describe_data(case.key))}{fixed}"
    if case.situation in (Situation.LOST, Situation.AWAY, Situation.OUTDATED):
        for copy in case.unfinished:
            yield (
                f"{copy.host} has an unfinished copy in {copy.data.unfinished}, with writes up to "
                f"{format_time(copy.data.unfinished_until)}. It is not verified, and may lack any part"
            )
    if Answer.MOVE in ANSWERS[case.situation] and case.arriving and case.obstacle:
        yield f"it can't move, because {case.obstacle}"


def _describe_missing_disk(copy: Copy) -> str:
    data = copy.data
    known = f"{data.disk_setting} has one" if data.disk_setting else "it had one for the project's data"
    return f"{copy.host} has no disk mounted at {data.missing_disk}, although {known}"


def _describe_copy(copy: Copy, place: str) -> str:
    if copy.state not in (State.OUTDATED, State.CHANGED):
        return f"other data in {place}"
    date = f", from {format_time(copy.data.current_until)}" if copy.data.current_until else ""
    if copy.state is State.CHANGED:
        return f"a copy that somebody has changed or restored in {place}{date}"
    return f"an outdated copy in {place}{date}"


def _describe_situation(case: Case, choices: Choices) -> str:
    services, source = ", ".join(case.services), describe_data(case.source_key)
    subject, targets = f"{source} of {services}", join_hosts(case.arriving)
    holders = join_hosts(copy for copy in case.holders if copy.state is not State.EMPTY)
    match case.situation:
        case Situation.FINE:
            return f"{subject} would be on the wrong disk"
        case Situation.STAYS_BEHIND | Situation.FEWER_HOSTS:
            return f"{subject} would stay behind on {join_hosts(case.leaving)}"
        case Situation.RENAMED:
            return (
                f"{services} would start on {describe_data(case.key)}, and the data is in {source} "
                f"on {holders}"
            )
        case Situation.SECOND_HOST:
            return f"{subject} has data on {holders}, and {targets} would serve a separate copy"
        case Situation.LOST:
            lost = next(copy for copy in case.holders if copy.state is State.LOST)
            return f"{subject} was in use on {lost.host}, and {lost.data.loss}"
        case Situation.AWAY:
            away = join_hosts(copy for copy in case.holders if copy.state is State.AWAY)
            return f"{subject} is on {away}, which is not among these hosts"
        case Situation.OUTDATED:
            return f"{subject} has no data in use, but had some before"
        case Situation.OTHER_PROJECT:
            return (
                f"{services} would start anew, and has data in the project {case.other[0]}, which "
                f"looks the same"
            )
        case Situation.DROPPED:
            return f"{services} would no longer mount {source}, which has data on {holders}"
        case Situation.HIDDEN:
            paths = ", ".join(case.other)
            return f"{services} would no longer see the data at {paths}, which is in {source} on {holders}"
        case _:
            former = ", ".join(case.other)
            return (
                f"{services} would write to {source} on {holders} beside {former}, which "
                f"{'the files no longer have' if choices.has_files else 'that release does not have'}"
            )
