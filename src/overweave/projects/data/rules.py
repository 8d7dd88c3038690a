"""The decision about data, as two tables. A test compares them with docs/reference/data.md. Pure.

A service needs an answer from the user in each situation of `ANSWERS` but the first. The answer, and what
lies on each host that lacks a valid copy, then give an action by `ACTIONS`. Without one, the run is refused.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum


class Situation(Enum):
    """What is about to happen to a service."""

    FINE = "keeps its data, or has none"
    STAYS_BEHIND = "changes its host"
    RENAMED = "mounts another volume or folder in place of its own"
    SECOND_HOST = "gets a further host"
    LOST = "has lost its data, or a new mount hides it"
    AWAY = "has its data on a host that is not named"
    OUTDATED = "has only an outdated copy"
    OTHER_PROJECT = "is in a new project, and one with another name looks the same"
    FEWER_HOSTS = "gives up one of several hosts"
    DROPPED = "no longer mounts its data"
    HIDDEN = "would see something else at the path of its data"
    RENAMED_SERVICE = "has a new name, and a container with the old one is on its data"


class Answer(Enum):
    """What the user has said of a service. Of several, the first that has an action counts."""

    MOVE = "--move-data"
    USE = "--use-data"
    EMPTY = "--start-empty"
    LEAVE = "--leave-data"
    SEPARATE = "separate_data"
    NONE = "nothing"


class Found(Enum):
    """What lies on a host that is to run the service, and lacks a valid copy."""

    NOTHING = "nothing"
    SAME = "a verified copy, and neither has changed since"
    OUTDATED = "an outdated copy"
    CHANGED = "an outdated copy that somebody has changed"
    FOREIGN = "data that `up` has never used"
    FIXED = "data that can't be renamed"


class Action(Enum):
    COPY = "copy"
    """Stop the service, copy its data, and set aside what was there."""
    FINISH = "finish"
    """Do the same without copying."""
    TAKE = "take"
    """Start on what is there."""
    SET_ASIDE = "set aside"
    START = "start"


MOVE, USE, EMPTY, LEAVE, SEPARATE, NONE = Answer
COPY, FINISH, TAKE, SET_ASIDE, START = Action
REFUSE = None

# fmt: off
ANSWERS: dict[Situation, tuple[Answer, ...]] = {
    Situation.FINE:            (MOVE,),
    Situation.STAYS_BEHIND:    (MOVE, USE, EMPTY, LEAVE, SEPARATE, NONE),
    Situation.RENAMED:         (MOVE, USE, EMPTY, LEAVE, SEPARATE, NONE),
    Situation.SECOND_HOST:     (      USE, EMPTY, LEAVE, SEPARATE),
    Situation.LOST:            (      USE, EMPTY, LEAVE, SEPARATE),
    Situation.AWAY:            (      USE, EMPTY, LEAVE, SEPARATE),
    Situation.OUTDATED:        (      USE, EMPTY, LEAVE, SEPARATE),
    Situation.OTHER_PROJECT:   (      USE, EMPTY, LEAVE, SEPARATE),
    Situation.FEWER_HOSTS:     (      USE,        LEAVE, SEPARATE),
    Situation.DROPPED:         (           EMPTY, LEAVE, SEPARATE),
    Situation.HIDDEN:          (      USE, EMPTY, LEAVE, SEPARATE),
    Situation.RENAMED_SERVICE: (MOVE, USE),
}

ACTIONS: dict[Found, tuple[Action | None, ...]] = {
    #                MOVE    USE     EMPTY      LEAVE      SEPARATE  NONE
    Found.NOTHING:  (COPY,   REFUSE, START,     START,     START,    REFUSE),
    Found.SAME:     (FINISH, TAKE,   SET_ASIDE, SET_ASIDE, TAKE,     FINISH),
    Found.OUTDATED: (COPY,   TAKE,   SET_ASIDE, SET_ASIDE, TAKE,     REFUSE),
    Found.CHANGED:  (COPY,   TAKE,   SET_ASIDE, REFUSE,    TAKE,     REFUSE),
    Found.FOREIGN:  (REFUSE, TAKE,   SET_ASIDE, TAKE,      TAKE,     REFUSE),
    Found.FIXED:    (REFUSE, TAKE,   REFUSE,    TAKE,      TAKE,     REFUSE),
}
# fmt: on


def is_answered(situation: Situation, answers: Collection[Answer]) -> bool:
    """Return whether a run may go on in a situation in which no host lacks a copy."""
    return situation is Situation.FINE or any(answer in answers for answer in ANSWERS[situation])


def choose_action(
    situation: Situation, found: Found, answers: Collection[Answer], *, can_move: bool
) -> Action | None:
    """Return what happens on a host that lacks a valid copy; None if the run is refused."""
    for answer, action in zip(Answer, ACTIONS[found], strict=True):
        is_given = answer in answers or answer is NONE
        is_possible = can_move or action not in (COPY, FINISH)
        if action and is_given and is_possible and answer in ANSWERS[situation]:
            return action
    if situation is Situation.FINE:
        return START
    return REFUSE
