"""Says what a run does to the members of each set, and for whom it waits before one stops. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import field

from overweave.agent.model.members import list_members
from overweave.agent.model.placement import Placement
from overweave.agent.model.service_container import ServiceContainer
from overweave.core.frozen import frozen
from overweave.projects.steps.members import AwaitMembers, Member, describe_members
from overweave.projects.survey.facts import HostState, States, find_placement

from .decisions import Decisions
from .mending import UNCONFIRMED
from .starts import Starts


def is_serving(state: HostState, name: str) -> bool:
    """Return whether a service has a ready container on a host, and its last start there has succeeded."""
    return _was_ready(state, name) and any(c.is_ready for c in state.list_containers(name))


def may_serve(state: HostState, name: str) -> bool:
    """Return whether a service has a container on a host that is ready, or on its way back to that, as after
    a reboot."""
    return any(
        c.is_ready or (_is_starting(c) and _was_ready(state, name)) for c in state.list_containers(name)
    )


def _is_starting(container: ServiceContainer) -> bool:
    return container.is_running and container.status.endswith("starting)")


def _was_ready(state: HostState, name: str) -> bool:
    last = state.record["started"].get(name)
    return not last or last["is_ready"]


def is_well(state: HostState, name: str) -> bool:
    """Return whether a member is healthy, or will be without any help. One that has never been found ready
    may only run between two crashes."""
    containers = state.list_containers(name)
    if _was_ready(state, name):
        return bool(containers) and all(c.is_ready or _is_starting(c) for c in containers)
    return bool(containers) and all(c.status.endswith("(healthy)") for c in containers)


@frozen
class SetChange:
    """One set in a run.

    - ``is_serving``: some member is. Otherwise the set has nothing to lose, and takes no turns.
    - ``needed``: the members that count for the cluster, also on skipped hosts. Those that the run adds to it
      don't: they may need the others' new settings.
    - ``well``: those that are healthy before the run, or only start again.
    - ``leaving``: those that stop before all starts, as for a move.
    - ``starting``: those of the needed ones that start, or are only awaited, without a stop in their turn.
    - ``stopping``: those that stop in their turn, the sick first.
    """

    decided: Decisions = field(repr=False)
    services: Sequence[str]
    is_serving: bool
    needed: Sequence[Member]
    well: Sequence[Member]
    leaving: Sequence[Member]
    starting: Sequence[Member]
    stopping: Sequence[Member]

    @property
    def takes_turns(self) -> bool:
        return self.is_serving and bool(self.leaving or self.stopping)

    @property
    def sick(self) -> list[Member]:
        """The members that this run mends, and that come before all others."""
        return [*self.starting, *(member for member in self.stopping if member not in self.well)]

    @property
    def successors(self) -> list[Member]:
        """The members that take the places of the leaving ones."""
        names, states = {name for name, _ in self.leaving}, self.decided.states
        return [
            (name, host)
            for name, host in self.starting
            if (name, host) in self.leaving or (name in names and not states[host].list_containers(name))
        ]

    def list_newcomers(self, starts: Collection[Member]) -> list[Member]:
        """Return those of the ``starts`` that join a cluster whose members take turns. They may get healthy
        only once these have their new settings."""
        own = (member for member in starts if member[0] in self.services and self.takes_turns)
        return [member for member in own if member not in self.needed]

    def plan_wait(self, stopping: Sequence[Member], done: Collection[Member]) -> Iterator[AwaitMembers]:
        """Yield the step before some members stop, or without any the one after the last. The ``done`` ones
        have had their turns."""
        gone = [member for member in self.leaving if member not in stopping]
        well = [
            *(member for member in self.well if member not in gone and member not in done),
            *(member for member in (*self.starting, *self.stopping) if member in done),
        ]
        losing = [member for member in stopping if member in well]
        fellows = sorted(member for member in well if member not in stopping)
        successors = self.successors if {*stopping}.intersection(self.leaving) else []
        away = [member for member in self.needed if member not in (*well, *stopping, *successors)]
        if self.is_serving and (awaited := fellows or (losing if away or losing[1:] else [])):
            states = self.decided.states
            yield AwaitMembers(
                awaited[0][1],
                "only one member may be away",
                self.decided.bundle.remote,
                awaited,
                self.decided.intent.seconds,
                listening=[
                    n for n in self.services if any(n in (*s.listening, *s.silent) for s in states.values())
                ],
                stopping=losing,
                away=away if losing else (),
            )

    def list_unchecked(self) -> list[str]:
        """Return the services of which nothing tells when they are members again, though a stop follows."""
        services, states = self.decided.bundle.services, self.decided.states
        stops = [*self.leaving, *self.stopping]
        return sorted(
            {
                name
                for name, host in (stops if self.is_serving and stops[1:] else ())
                if name in services
                and not services[name].update.has_health_check
                and (
                    name in states[host].silent
                    or not any("health" in c.status for c in states[host].list_containers(name))
                )
            }
        )


def list_set_changes(
    decided: Decisions,
    placement: Placement,
    starts: Starts,
    leaving: Collection[Member],
    spared: Collection[Member],
) -> list[SetChange]:
    """Return what a run does to each set. It ends with a ``placement``, stops the ``leaving`` containers
    before all starts, and adopts the ``spared`` ones as they are."""
    states, changes = decided.states, []
    for all_services in decided.members:
        services = [name for name in all_services if name not in placement["jobs"]]
        needed = _list_needed(states, placement, services)
        running = [(name, host) for name, host in _list_present(states, services) if states[host].runs(name)]
        starting, stopping = [], []
        for member in (member for member in needed if member in starts):
            if starts[member] == UNCONFIRMED or member in spared:
                # The run has nothing new for this one, and only awaits it.
                if not _has_fallen_ill(states, member):
                    starting.append(member)
            elif member in running and member not in leaving:
                stopping.append(member)
            else:
                starting.append(member)
        changes.append(
            SetChange(
                decided,
                services,
                is_serving=any(may_serve(states[host], name) for name, host in running),
                needed=needed,
                well=[(name, host) for name, host in running if is_well(states[host], name)],
                leaving=[member for member in running if member in leaving],
                starting=starting,
                stopping=sorted(stopping, key=lambda member: _rate_health(states, member)),
            )
        )
    return changes


def _list_present(states: States, services: Sequence[str]) -> list[Member]:
    """Return the members that have a container."""
    return [(name, host) for name in services for host in states if states[host].list_containers(name)]


def _list_needed(states: States, placement: Placement, services: Sequence[str]) -> list[Member]:
    """Return the members that count for a cluster. If it only grows, the new ones don't. If one goes, they
    may be its successors, and do."""
    placed = [
        (name, host)
        for name, host in list_members(placement, services)
        if host not in states or not any(c.has_finished for c in states[host].list_containers(name))
    ]
    before = {*list_members(find_placement(states), services), *_list_present(states, services)}
    only_grows = before <= {*placed}
    return [member for member in placed if member in before] if only_grows else placed


def _has_fallen_ill(states: States, member: Member) -> bool:
    """Return whether a member has become sick by itself, so that waiting for it is in vain. One that has
    never been ready may have a bad release instead, which must get no further."""
    name, host = member
    return _was_ready(states[host], name) and not is_well(states[host], name)


def _rate_health(states: States, member: Member) -> tuple[bool, bool]:
    """Return a key that sorts the sick first, and then those that don't serve yet."""
    name, host = member
    return is_well(states[host], name), is_serving(states[host], name)


def describe_risks(sets: Iterable[SetChange], waits: Iterable[AwaitMembers]) -> Iterator[str]:
    """Yield the plan's notes on the stops that a cluster may not survive."""
    waits = [wait for wait in waits if wait.endangers]
    for away in dict.fromkeys(describe_members(wait.away) for wait in waits if wait.away):
        yield f"a cluster may lose its quorum: members stop while it already lacks {away}"
    for wait in (wait for wait in waits if wait.stopping[1:]):
        yield f"a cluster may lose its quorum: these stop together: {describe_members(wait.stopping)}"
    if unchecked := [name for found in sets for name in found.list_unchecked()]:
        yield (
            f"without a `healthcheck:` for {', '.join(unchecked)}, a member may stop before the last one has "
            "joined its cluster again"
        )
