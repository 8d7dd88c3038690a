"""Words the ways on from a refusal about data. The first is the one that loses least. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from enum import IntEnum, auto
from shlex import quote
from typing import NamedTuple

from overweave.agent.model.data_keys import parse_key
from overweave.agent.model.host_health import COVERED_DATA

from .cases import Case
from .choices import Choices
from .copies import Copy, State, describe_gap, join_hosts
from .rules import ANSWERS, Action, Answer, Found, Situation

ACTIONS_OF_ANSWERS = {
    Answer.MOVE: (Action.COPY, Action.FINISH),
    Answer.USE: (Action.TAKE,),
    Answer.EMPTY: (Action.START, Action.SET_ASIDE),
}
FURTHER_ANSWERS = ((), (Answer.USE,), (Answer.EMPTY,), (Answer.USE, Answer.EMPTY))
"""What a way may need beside its own option, if the service has several volumes."""
WITHOUT_DATA = "starts it without that data: all that was ever written is missing, though nothing is deleted"
SHARED_VOLUME = "a volume on an NFS server (`driver_opts: {type: nfs, ...}`) gives all hosts the same data"
CHANGED_FILES = (Situation.RENAMED, Situation.DROPPED, Situation.HIDDEN)


class Rank(IntEnum):
    """The order of the ways. The first three keep all data."""

    REPAIR = auto()
    GO_ON = auto()
    GO_BACK = auto()
    OLD_DATA = auto()
    NO_DATA = auto()
    LAST = auto()


class Way(NamedTuple):
    """Among ways of one ``rank``, that with the later data comes first."""

    rank: Rank
    text: str
    current_until: float = math.inf


def list_ways(service: str, tied: Sequence[str], cases: Sequence[Case], choices: Choices) -> list[str]:
    """Return the ways on for a service, which is placed together with the ``tied`` ones."""
    ways = [*_list_options(service, cases, choices)]
    for case in cases:
        ways += (*_list_repairs(case), *_list_other_ways(service, tied, case, choices))
    return [*dict.fromkeys(way.text for way in sorted(ways, key=lambda way: (way.rank, -way.current_until)))]


def _list_options(service: str, cases: Sequence[Case], choices: Choices) -> Iterator[Way]:
    """Yield each way on with the options that it takes, as `Case.decide` confirms."""
    for main in ACTIONS_OF_ANSWERS:
        for further in FURTHER_ANSWERS:
            answers = [answer for answer in Answer if answer is main or answer in further]
            decisions = [case.decide({*answers, *choices.list_answers(case.services)}) for case in cases]
            if None in decisions:
                continue
            effects = {
                answer: [
                    way
                    for case, actions in zip(cases, decisions, strict=True)
                    for way in _list_effects(answer, case, actions or {})
                ]
                for answer in (main, *further)
            }
            if effects[main]:
                options = " ".join(f"{answer.value} {quote(choices.qualify(service))}" for answer in answers)
                ways = [way for own in effects.values() for way in own]
                text = "; for other data, it ".join(dict.fromkeys(way.text for way in ways))
                yield Way(
                    max(w.rank for w in ways), f"`{options}` {text}", min(w.current_until for w in ways)
                )
            break


def _list_effects(answer: Answer, case: Case, actions: dict[str, Action]) -> Iterator[Way]:
    """Yield what an answer does to some data, if anything."""
    if not case.arriving:
        yield from _list_effects_in_place(answer, case)
    elif copies := [copy for copy in case.arriving if actions[copy.host] in ACTIONS_OF_ANSWERS[answer]]:
        if answer is Answer.MOVE:
            yield Way(Rank.GO_ON, "stops it and copies the data")
        elif answer is Answer.EMPTY:
            yield Way(Rank.NO_DATA, _describe_empty_start(case, copies))
        else:
            oldest = min(copies, key=lambda copy: copy.data.current_until)
            text = f"goes on with the copy on {join_hosts(copies)}"
            if all(case.describe(copy) is Found.SAME for copy in copies):
                yield Way(Rank.GO_ON, text)
            else:
                yield Way(Rank.OLD_DATA, f"{text}, {describe_gap(oldest)}", oldest.data.current_until)


def _describe_empty_start(case: Case, copies: Sequence[Copy]) -> str:
    if case.situation is not Situation.SECOND_HOST:
        return WITHOUT_DATA
    return (
        f"starts it empty only on {join_hosts(copies)}, as suits a new member of a cluster, and keeps the "
        f"data on {join_hosts(case.holders)}"
    )


def _list_effects_in_place(answer: Answer, case: Case) -> Iterator[Way]:
    """Yield what an answer does where no host lacks a copy."""
    if answer is Answer.MOVE or answer not in ANSWERS[case.situation]:
        return
    if answer is Answer.EMPTY:
        # Where nothing but the mounts changes, the options do the same, and one is enough.
        if case.situation is not Situation.HIDDEN:
            yield Way(Rank.NO_DATA, WITHOUT_DATA)
        return
    staying = [copy for copy in case.holders if copy not in case.leaving] or case.holders[:1]
    text = f"goes on with the copy on {join_hosts(staying)}"
    if case.situation is Situation.FEWER_HOSTS:
        yield Way(Rank.OLD_DATA, f"{text}, without all that was written on {join_hosts(case.leaving)}")
    elif case.situation is Situation.HIDDEN:
        yield Way(Rank.OLD_DATA, f"{text}; unless it is told where that data is now, it misses all of it")
    else:
        yield Way(Rank.GO_ON, text)


def _list_repairs(case: Case) -> Iterator[Way]:
    """Yield the ways that bring back a disk, a host or some data, or give up a disk."""
    again = "and run the same command again"
    lost = [copy for copy in case.holders if copy.state is State.LOST]
    if case.situation is Situation.AWAY:
        yield Way(
            Rank.REPAIR, "name all hosts, or bring that one back; with a backup, see `runbook.fail-over`"
        )
    for copy in lost:
        if copy.data.loss.startswith(COVERED_DATA):
            point = quote(copy.data.loss.removeprefix(COVERED_DATA).strip())
            text = f"unmount that disk, with `umount {point}` on {copy.host}, restart the service, {again}"
            yield Way(Rank.REPAIR, text)
        elif not copy.data.missing_disk:
            yield Way(Rank.REPAIR, f"mount its disk or restore its data on {copy.host}, {again}")
    for copy in (copy for copy in (*lost, *case.unmounted) if copy.data.missing_disk):
        yield Way(Rank.REPAIR, f"mount the disk at {copy.data.missing_disk} on {copy.host}, {again}")
    for copy in case.unmounted:
        yield Way(Rank.LAST, _describe_giving_up(copy))


def _describe_giving_up(copy: Copy) -> str:
    setting, address = copy.data.disk_setting, quote(f"{copy.host}:{copy.data.missing_disk}")
    first = f"take it out of {setting}, then " if setting else ""
    return (
        f"if that disk is gone for good, {first}`overweave data --forget-disk {address}` lets data go into "
        "the bare folder"
    )


def _list_other_ways(service: str, tied: Sequence[str], case: Case, choices: Choices) -> Iterator[Way]:
    """Yield the ways on that are no answer."""

    def place_on(hosts: str) -> str:
        return " ".join(f"--place {choices.qualify(name)}={hosts}" for name in tied)

    situation = case.situation
    if situation in (Situation.STAYS_BEHIND, Situation.SECOND_HOST, Situation.FEWER_HOSTS):
        yield Way(Rank.GO_BACK, f"`{place_on(join_hosts(case.holders, ','))}` keeps it with its data")
    if situation is Situation.SECOND_HOST:
        if case.services[1:]:
            yield Way(Rank.LAST, SHARED_VOLUME)
        # With data on several hosts already, it is a set, and that key would end the guards for its data.
        if len(case.holders) == 1:
            text = f"`separate_data: [{service}]` in the inventory accepts that for good, as for a cache"
            yield Way(Rank.LAST, text)
    elif case.image_volumes and choices.has_files:
        yield Way(Rank.GO_BACK, "go back to the former image to keep the data as it is")
        yield Way(Rank.GO_BACK, "the image's release notes say how to mount and convert the data for it")
    elif situation in CHANGED_FILES and choices.has_files:
        yield Way(Rank.GO_BACK, "undo the change in the Compose file to keep the data as it is")
        if situation is Situation.DROPPED and (target := parse_key(case.source_key).target):
            yield Way(
                Rank.GO_BACK, f"to keep the data, mount a named volume at {target}: it can move into that"
            )
    elif situation in CHANGED_FILES:
        yield Way(Rank.GO_BACK, "to keep the data as it is, stay with the release that runs")
    elif situation is Situation.OTHER_PROJECT:
        yield Way(Rank.REPAIR, f"`--project {quote(case.other[0])}` updates that project instead")
    elif situation is Situation.RENAMED_SERVICE:
        yield Way(Rank.GO_BACK, f"that, or `--remove-orphans`, removes {', '.join(case.other)} first")
    elif situation in (Situation.LOST, Situation.AWAY, Situation.OUTDATED):
        for copy in case.spares:
            options = f"{place_on(copy.host)} --use-data {choices.qualify(service)}"
            text = f"`{options}` takes the outdated copy there, {describe_gap(copy)}"
            yield Way(Rank.OLD_DATA, text, copy.data.current_until)
