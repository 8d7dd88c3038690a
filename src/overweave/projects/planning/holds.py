"""Decides whose callers wait while a plan stops them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from overweave.agent.model.members import has_members
from overweave.agent.model.placement import Placement
from overweave.projects.addresses.holding import HeldService, HoldOrder
from overweave.projects.steps.services import RemoveServices, ServiceStep, StartServices
from overweave.projects.survey.facts import States
from overweave.remote.steps import Stage, Step

from .mending import UNCONFIRMED
from .starts import NOT_READY, OTHER_SHARE, Starts


def choose_hold(placement: Placement, name: str, host: str, targets: Sequence[str]) -> HeldService | None:
    """Return the hold for a service that stops on a host in order to start on the ``targets``, if any. Its
    host tells at the stop whether anybody can call it.

    A member gets none: its fellows and its clients turn to another one when a call fails.
    """
    if not targets or has_members(placement, name):
        return None
    return HeldService(name, targets, holds_ports=host in targets)


class HoldPlanner:
    """Adds the holds to the steps of a plan with these ``starts``. The ``spared`` containers are adopted as
    they are."""

    def __init__(
        self,
        states: States,
        placement: Placement,
        starts: Starts,
        spared: Collection[tuple[str, str]],
        order: HoldOrder,
    ) -> None:
        self._states, self._placement, self._order = states, placement, order
        self._starts: Mapping[tuple[str, str], str] = {
            pair: why for pair, why in starts.items() if why != UNCONFIRMED and pair not in spared
        }

    def add_holds(self, stages: Iterable[Stage]) -> Iterator[Stage]:
        """Yield the stages with their holds. A service that leaves after its start elsewhere gets none."""
        pending = {*self._starts}
        for stage in stages:
            yield replace(stage, steps=tuple(self._add_hold(step, pending) for step in stage.steps))
            starting = (step for step in stage.steps if isinstance(step, StartServices))
            pending -= {(name, step.host) for step in starting for name in step.services}

    def _add_hold(self, step: Step, pending: Collection[tuple[str, str]]) -> Step:
        if not (isinstance(step, ServiceStep) and step.running):
            return step
        if isinstance(step, RemoveServices) and step.drain:
            return step  # Its callers are led to another replica.
        host = step.host
        holds = (
            choose_hold(self._placement, name, host, self._list_targets(step, name, pending))
            for name in step.services
            if name in self._states[host].listening
        )
        return replace(step, holds=replace(self._order, services=[*filter(None, holds)]))

    def _list_targets(self, step: ServiceStep, name: str, pending: Collection[tuple[str, str]]) -> list[str]:
        """Return the hosts on which a service starts for the containers that a step stops."""
        if isinstance(step, StartServices):
            is_rolled = any(order["service"] == name for order in step.rollouts)
            is_renewed = self._starts.get((name, step.host), NOT_READY) not in (NOT_READY, OTHER_SHARE)
            return [step.host] if is_renewed and not is_rolled else []
        if (name, step.host) in pending:
            return [step.host]
        return sorted(host for other, host in pending if other == name and not self._states[host].runs(name))
