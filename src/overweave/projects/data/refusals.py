"""Words the refusals about data, each with the options that would let the run go on. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from shlex import quote

from overweave.agent.model.data_keys import parse_key
from overweave.core.compose import ServiceGroup
from overweave.core.errors import Refused
from overweave.core.grouping import group_by_key

from .cases import Case
from .choices import Choices
from .copies import Copy, State, describe_data
from .memory import Places
from .rules import ANSWERS, Action, Answer, Found, Situation

WAYS = {
    Answer.MOVE: "stops it and copies the data",
    Answer.USE: "goes on with the copy on {hosts}",
    Answer.EMPTY: "starts it without that data, and deletes nothing",
}
ACTIONS_OF_WAYS = {
    Answer.MOVE: (Action.COPY, Action.FINISH),
    Answer.USE: (Action.TAKE,),
    Answer.EMPTY: (Action.START, Action.SET_ASIDE),
}
FURTHER_ANSWERS = ((), (Answer.USE,), (Answer.EMPTY,), (Answer.USE, Answer.EMPTY))
"""What a way may need beside its own option, if the service has several volumes."""
COPY_WORDS = {
    State.OUTDATED: "an outdated copy",
    State.CHANGED: "a copy that somebody has changed or restored",
}


def make_refusals(
    cases: Iterable[Case], choices: Choices, places: Places, groups: Iterable[ServiceGroup] = ()
) -> Iterator[Refused]:
    """Yield a refusal for each service with cases that have no answer. The ``groups`` are placed as one."""
    ties = {name: group.services for group in groups for name in group.services}
    for service, own in group_by_key((case.services[0], case) for case in cases).items():
        lines = dict.fromkeys(line for case in own for line in _describe_case(case, choices, places))
        ways = dict.fromkeys(
            [
                *_list_options(service, own, choices),
                *_list_other_ways(service, ties.get(service, [service]), own, choices),
            ]
        )
        yield Refused("\n  ".join(lines), hint="\n  -> ".join(ways))


def _join_hosts(copies: Iterable[Copy]) -> str:
    return ", ".join(dict.fromkeys(copy.host for copy in copies))


def _describe_case(case: Case, choices: Choices, places: Places) -> Iterator[str]:
    yield _describe_situation(case, choices)
    if case.situation is Situation.DROPPED and parse_key(case.source_key).target:
        yield "neither its files nor its image declare that volume any more"
    if case.key and places[case.key]["next"]:
        yield f"an earlier run has not finished its move to {', '.join(places[case.key]['next'])}"
    for copy in case.arriving:
        if copy.data.has_data:
            words = COPY_WORDS.get(copy.state, "other data")
            fixed = ", which only you can move away" if case.describe(copy) is Found.FIXED else ""
            fixed = f"; {copy.data.obstacle}" if copy.data.obstacle else fixed
            yield f"{copy.host} has {words} in {describe_data(case.key)}{fixed}"
    if Answer.MOVE in ANSWERS[case.situation] and case.arriving and case.obstacle:
        yield f"it can't move, because {case.obstacle}"


def _describe_situation(case: Case, choices: Choices) -> str:
    services, source = ", ".join(case.services), describe_data(case.source_key)
    subject, targets = f"{source} of {services}", _join_hosts(case.arriving)
    holders = _join_hosts(copy for copy in case.holders if copy.state is not State.EMPTY)
    match case.situation:
        case Situation.STAYS_BEHIND | Situation.FEWER_HOSTS:
            return f"{subject} would stay behind on {_join_hosts(case.leaving)}"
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
            away = _join_hosts(copy for copy in case.holders if copy.state is State.AWAY)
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


def _list_options(service: str, cases: Sequence[Case], choices: Choices) -> Iterator[str]:
    """Yield each way on with the options that it takes, as `Case.decide` confirms."""
    for way, words in WAYS.items():
        for further in FURTHER_ANSWERS:
            answers = [answer for answer in Answer if answer is way or answer in further]
            decisions = [case.decide({*answers, *choices.list_answers(case.services)}) for case in cases]
            if None in decisions:
                continue
            hosts = [host for pair in zip(cases, decisions, strict=True) for host in _list_hosts(way, *pair)]
            if hosts:
                options = " ".join(f"{answer.value} {quote(choices.qualify(service))}" for answer in answers)
                yield f"`{options}` {words.format(hosts=', '.join(dict.fromkeys(hosts)))}"
            break


def _list_hosts(way: Answer, case: Case, actions: dict[str, Action] | None) -> list[str]:
    """Return the hosts on which a way has its effect."""
    if case.arriving:
        return [host for host, action in (actions or {}).items() if action in ACTIONS_OF_WAYS[way]]
    # Where nothing but the mounts changes, the options do the same, and one is enough.
    is_repeated = case.situation is Situation.HIDDEN and way is Answer.EMPTY
    if way is Answer.MOVE or way not in ANSWERS[case.situation] or is_repeated:
        return []
    return [copy.host for copy in case.holders if copy not in case.leaving] or [case.holders[0].host]


def _list_other_ways(
    service: str, tied: Sequence[str], cases: Sequence[Case], choices: Choices
) -> Iterator[str]:
    """Yield the ways on that are no answer."""
    word = choices.qualify(service)

    def place_on(hosts: str) -> str:
        return " ".join(f"--place {choices.qualify(name)}={hosts.replace(' ', '')}" for name in tied)

    for case in cases:
        if case.situation is Situation.STAYS_BEHIND:
            yield f"`{place_on(_join_hosts(case.holders))}` keeps it with its data"
        elif case.situation is Situation.SECOND_HOST:
            yield f"`separate_data: [{service}]` in the inventory accepts that for good, as for a cache"
        elif case.situation in (Situation.RENAMED, Situation.DROPPED, Situation.HIDDEN) and choices.has_files:
            if case.situation is Situation.DROPPED and (target := parse_key(case.source_key).target):
                yield f"to keep the data, mount a named volume at {target}: it can move into that"
            yield "or undo the change in the Compose file"
        elif case.situation is Situation.OTHER_PROJECT:
            yield f"`--project {quote(case.other[0])}` updates that project instead"
        elif case.situation is Situation.RENAMED_SERVICE:
            yield f"that, or `--remove-orphans`, removes {', '.join(case.other)} first"
        elif case.situation is Situation.AWAY:
            yield "or name all hosts"
        elif case.situation is Situation.LOST:
            yield "or mount its disk or restore its data there, and run the same command again"
        if case.situation in (Situation.LOST, Situation.AWAY, Situation.OUTDATED):
            for copy in case.spares:
                yield f"`{place_on(copy.host)} --use-data {word}` takes the outdated copy there"
