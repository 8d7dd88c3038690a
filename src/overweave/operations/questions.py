"""Turns the steps of a plan into what the user must confirm, for the fleet and for projects."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from enum import Enum, auto
from typing import NamedTuple

from overweave.backends.routed.steps.policy import SetPolicy
from overweave.core.frozen import frozen
from overweave.core.model import IDLE_PREFIXES
from overweave.network.tunnel.move import DEFAULT_MOVE_REASON
from overweave.remote.steps import LeaveNetwork, Plan, RejoinNetwork, RestartEngine, Step, UpgradeEngine
from overweave.remote.steps.endpoints import RESTART_REASON, DetachContainer


class Effect(Enum):
    """What a step does to a container of the user's, or to its connections."""

    RESTART_WITH_ENGINE = auto()
    RESTART_ON_NEW_NETWORK = auto()
    STOP = auto()
    MOVE = auto()
    RECONNECT = auto()
    DISCONNECT = auto()
    DELETE = auto()
    CUT_CONNECTION = auto()
    ALLOW_ACCESS = auto()
    ENDANGER_CLUSTER = auto()
    ENCRYPT = auto()


STOPPING = (Effect.RESTART_WITH_ENGINE, Effect.STOP, Effect.RESTART_ON_NEW_NETWORK)
PASSING = (*STOPPING, Effect.MOVE, Effect.RECONNECT)
"""The effects that end by themselves, the worst first. Consent to stop a container covers them all."""


class Disturbance(NamedTuple):
    """An effect on one ``subject``: a container, a member, a connection or a rule of the policy."""

    effect: Effect
    subject: str
    host: str


@frozen
class Question:
    """What to ask before ``plan`` runs: an operation's own ``statement``, and the steps' disturbances."""

    plan: Plan
    statement: str = ""
    disturbances: tuple[Disturbance, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.statement or self.disturbances)

    def list_subjects(self, *effects: Effect) -> list[tuple[str, str]]:
        """Return what has one of these effects, each with its host."""
        return [(found.subject, found.host) for found in self.disturbances if found.effect in effects]


def make_question(plan: Plan, statement: str = "", confirmed: Collection[Disturbance] = ()) -> Question:
    """Return the question before a plan, without what is ``confirmed`` already. Each container is named
    once, with the worst that happens to it. An engine without containers restarts unasked."""
    found = dict.fromkeys(disturbance for step in plan.steps for disturbance in _list_disturbances(step))
    asked = (one for one in found if not _is_covered(one, found, confirmed))
    return Question(plan, statement, tuple(asked))


def _is_covered(
    disturbance: Disturbance, found: Collection[Disturbance], confirmed: Collection[Disturbance]
) -> bool:
    """Return whether a disturbance is confirmed, or goes without saying beside another that was found."""
    if disturbance in confirmed:
        return True
    if disturbance.effect not in PASSING:
        return False
    worse = PASSING[: PASSING.index(disturbance.effect)]
    return any(disturbance._replace(effect=effect) in confirmed for effect in STOPPING) or any(
        disturbance._replace(effect=effect) in found for effect in worse
    )


def stops_containers(step: Step) -> bool:
    """Return whether a step stops a container of the user's, if only for a moment."""
    return any(found.effect in (*STOPPING, Effect.DELETE) for found in _list_disturbances(step))


def _list_disturbances(step: Step) -> Iterator[Disturbance]:
    for effect, subject in _list_effects(step):
        if not subject.startswith(IDLE_PREFIXES):
            yield Disturbance(effect, subject, step.host)


def _list_effects(step: Step) -> Iterator[tuple[Effect, str]]:
    yield from ((Effect.ENDANGER_CLUSTER, members) for members in step.endangers)
    if isinstance(step, RestartEngine | UpgradeEngine):
        yield from ((Effect.RESTART_WITH_ENGINE, name) for name in step.stops if name not in step.deletes)
        yield from ((Effect.DELETE, name) for name in step.deletes)
    elif step.why == RESTART_REASON:
        yield from ((Effect.RESTART_ON_NEW_NETWORK, name) for name in step.restarts)
    elif step.stops_user_containers:
        yield from ((Effect.STOP, name) for name in step.restarts)
    elif isinstance(step, DetachContainer) and step.runs_on:
        yield Effect.MOVE, step.container
    elif isinstance(step, RejoinNetwork):
        yield Effect.RECONNECT, step.container
    elif isinstance(step, LeaveNetwork):
        yield Effect.DISCONNECT, f"{step.container} ({step.network_name})"
    elif step.why == DEFAULT_MOVE_REASON:
        yield Effect.ENCRYPT, "the overlay"
    elif isinstance(step, SetPolicy):
        yield from ((Effect.CUT_CONNECTION, f"{cut.client} -> {cut.server} {cut.port}") for cut in step.cuts)
        if step.unread:
            yield Effect.CUT_CONNECTION, "unlisted connections"
        yield from ((Effect.ALLOW_ACCESS, rule) for rule in step.gained)


class Consent:
    """What the user has confirmed in one run, so that the run asks once about one thing.

    ``ask`` returns whether a person had to answer, and raises `UsageError` unless the answer is yes.
    """

    def __init__(self, ask: Callable[[Question], bool]) -> None:
        self._ask = ask
        self._disturbances: set[Disturbance] = set()
        self._statements: set[str] = set()

    def find_open_question(self, plan: Plan, statement: str = "") -> Question:
        """Return what is not confirmed yet of a plan and its statement."""
        return make_question(plan, "" if statement in self._statements else statement, self._disturbances)

    def require(self, plan: Plan, statement: str = "") -> bool:
        """Ask about what is not confirmed yet, and return whether a person had to answer."""
        question = self.find_open_question(plan, statement)
        has_answered = bool(question) and self._ask(question)
        self._disturbances.update(make_question(plan).disturbances)
        self._statements.add(statement)
        return has_answered

    def take_for_granted(self, plan: Plan) -> None:
        """Count the disturbances of a plan as confirmed, since the user has asked for them. Who asks for a
        member's restart may not know that another is away."""
        found = make_question(plan).disturbances
        self._disturbances.update(one for one in found if one.effect is not Effect.ENDANGER_CLUSTER)

    def withdraw(self, statement: str) -> None:
        """Have a statement confirmed again, because it now stands for other steps."""
        self._statements.discard(statement)


class SeenSteps:
    """The steps that have come by in one run, as the user reads them."""

    def __init__(self) -> None:
        self._seen: set[tuple[str, str]] = set()

    def take_new(self, plan: Plan) -> Plan:
        """Return the part of a plan that has not come by yet, and remember it."""
        new = plan.select(lambda step: (step.host, str(step)) not in self._seen)
        self._seen.update((step.host, str(step)) for step in new.steps)
        return new
