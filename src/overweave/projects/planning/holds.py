"""Decides whose callers wait while a plan stops them, and says why other calls don't. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.members import has_members
from overweave.agent.model.placement import Placement
from overweave.agent.model.visits import Route
from overweave.agent.project.services.replacement import RolloutOrder
from overweave.projects.addresses.holding import HeldService, HoldOrder
from overweave.projects.steps.services import RemoveServices, ServiceStep, StartServices
from overweave.projects.survey.facts import HostState, States
from overweave.remote.steps import Stage, Step

from .mending import UNCONFIRMED
from .starts import NOT_READY, OTHER_SHARE, Starts

NOT_ON_FLEET = "it is in its host's network, or on a local one"


class Stop(NamedTuple):
    """A ``service`` stops on a ``host``, in order to start on the ``targets``."""

    service: str
    host: str
    targets: Sequence[str]


class HoldGap(NamedTuple):
    """``why`` some ``calls`` of a service don't wait, such as those "through traefik"; "" means all."""

    service: str
    calls: str
    why: str


class HoldOutlook(NamedTuple):
    """The ``services`` whose callers wait during a plan, and the ``gaps`` of all that it stops and starts."""

    services: Sequence[str] = ()
    gaps: Sequence[HoldGap] = ()

    def covers(self, name: str) -> bool:
        """Return whether all callers of a service wait."""
        return name in self.services and all(gap.service != name for gap in self.gaps)

    def add_network_change(self, disturbed: Collection[str], joining: Collection[str]) -> HoldOutlook:
        """Return the outlook if, before their holds, some services are ``disturbed`` by a new network, and
        some are ``joining`` one of the fleet's."""
        ending = {gap for gap in self.gaps if gap.why == NOT_ON_FLEET and gap.service in joining}
        gaps = {*self.gaps} - ending
        held = {gap.service for gap in ending if not gap.calls} | ({*self.services} & {*disturbed})
        gaps.update(HoldGap(name, "while the network changes", "the hold begins later") for name in held)
        return HoldOutlook(self.services, sorted(gaps))


def _find_objection(placement: Placement, name: str) -> str:
    """Return why the callers of a service are not to wait; "" if they are."""
    if placement["declines_holds"] or name in placement["hold_exceptions"]:
        return "the inventory says so"
    # Its fellows and its clients turn to another one when a call fails.
    return "it is a member" if has_members(placement, name) else ""


def choose_hold(placement: Placement, name: str, host: str, targets: Sequence[str]) -> HeldService | None:
    """Return the hold for a service that stops on a host in order to start on the ``targets``, if any. Its
    host tells at the stop whether anybody can call it."""
    if not targets or _find_objection(placement, name):
        return None
    # Also if other hosts publish the port: keepalived and balancers take seconds to notice a closed one, and
    # calls fail meanwhile. `scripts/bench releases --only fronts` compares both ways.
    return HeldService(name, targets, holds_ports=host in targets)


def foresee_holds(
    states: States, placement: Placement, stops: Iterable[Stop], away: Collection[str]
) -> HoldOutlook:
    """Return who waits during some stops, in a run that skips the hosts ``away``."""
    services: set[str] = set()
    gaps: set[HoldGap] = set()
    for name, host, targets in (stop for stop in stops if stop.targets):
        held = choose_hold(placement, name, host, targets)
        why = _find_obstacle(states[host], placement, held) if held else _find_objection(placement, name)
        if held and not why:
            services.add(name)
            gaps.update(
                HoldGap(name, *gap) for gap in _iter_unheld_calls(states, placement, held, host, away)
            )
        else:
            gaps.add(HoldGap(name, "", why))
    return HoldOutlook(sorted(services), sorted(gaps))


def _list_networks(state: HostState, name: str) -> list[str]:
    """Return those of the fleet's networks that a service is on."""
    ids = {container.id for container in state.list_containers(name)}
    networks = state.addresses["networks"].items()
    return [network for network, found in networks if any(e["container"] in ids for e in found["endpoints"])]


def _publishes_ports(state: HostState, name: str) -> bool:
    return any(container.ports for container in state.list_containers(name))


def _find_obstacle(state: HostState, placement: Placement, held: HeldService) -> str:
    """Return why a hold would make nobody wait; "" if it would."""
    name = held.name
    if name in placement["network_owners"]:
        return "it is in another container's network"
    if name not in state.listening:
        return "it listens on no TCP port"
    is_reached = _list_networks(state, name) or (held.holds_ports and _publishes_ports(state, name))
    return "" if is_reached else NOT_ON_FLEET


def _iter_unheld_calls(
    states: States, placement: Placement, held: HeldService, host: str, away: Collection[str]
) -> Iterator[tuple[str, str]]:
    """Yield the calls of a held service that don't wait, and why."""
    if not (networks := _list_networks(states[host], held.name)):
        yield "from containers", NOT_ON_FLEET
    if not held.holds_ports and _publishes_ports(states[host], held.name):
        yield "at a published port", "that changes its host"
    for row in placement["visits"]["routes"].get(held.name, ()):
        yield f"through {Route(*row).proxy}", "that drops the route of a stopped container"
    for network in networks:
        for at, state in states.items():
            found, unprotected = state.addresses["networks"].get(network), state.addresses["unprotected"]
            for client in found["endpoints"] if found and unprotected else ():
                if client["container"] in unprotected and client["service"] != held.name:
                    yield f"from {client['name']} on {at}", unprotected[client["container"]]
    if away:
        yield f"from {', '.join(sorted(away))}", "skipped"


def _keeps_serving(order: RolloutOrder, *, may_overlap: bool) -> bool:
    """Return whether some container of a service runs on its host throughout a rollout."""
    return (order["starts_first"] and may_overlap) or 0 < order["parallelism"] < order["replicas"]


class HoldPlanner:
    """Adds the holds to the steps of a plan with these ``starts``. The ``spared`` containers are adopted as
    they are, and the ``writers`` keep their files. ``stops`` has those of the stages so far."""

    def __init__(
        self,
        states: States,
        placement: Placement,
        starts: Starts,
        spared: Collection[tuple[str, str]],
        order: HoldOrder,
        writers: Collection[tuple[str, str]],
    ) -> None:
        self._writers = writers
        self._states, self._placement, self._order = states, placement, order
        self.stops: list[Stop] = []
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
        state = self._states[step.host]
        running = filter(state.runs, step.services)
        stops = [Stop(name, step.host, self._list_targets(step, name, pending)) for name in running]
        self.stops += stops
        holds = (choose_hold(self._placement, *stop) for stop in stops if stop.service in state.listening)
        return replace(step, holds=replace(self._order, services=[*filter(None, holds)]))

    def _list_targets(self, step: ServiceStep, name: str, pending: Collection[tuple[str, str]]) -> list[str]:
        """Return the hosts on which a service starts for the containers that a step stops."""
        if isinstance(step, StartServices):
            may_overlap = (name, step.host) not in self._writers or name in step.keeping["overlapping"]
            own = (order for order in step.rollouts if order["service"] == name)
            is_rolled = any(_keeps_serving(order, may_overlap=may_overlap) for order in own)
            is_renewed = self._starts.get((name, step.host), NOT_READY) not in (NOT_READY, OTHER_SHARE)
            return [step.host] if is_renewed and not is_rolled else []
        if (name, step.host) in pending:
            return [step.host]
        return sorted(host for other, host in pending if other == name and not self._states[host].runs(name))
