"""Puts the services of a running project in the order of their start or stop, without its files. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from overweave.agent.model.placement import Placement
from overweave.projects.survey.facts import States, find_placement


def list_waves(states: States) -> list[list[str]]:
    """Return a project's services in groups, each of which depends only on earlier ones. Nothing is known of
    those that are not placed, so they come last, one by one."""
    return [*_sort_in_waves(_find_needs(find_placement(states))), *_list_unplaced(states)]


def list_stop_waves(states: States, named: Collection[str] = ()) -> list[list[str]]:
    """Return the named services, or all, in the groups in which they stop. As with Compose, each is due as
    soon as none that needs it is still to stop. Those that are not placed come first, one by one."""
    needs = _find_needs(find_placement(states))
    users = {name: [other for other in needs if name in needs[other]] for name in reversed(needs)}
    found = (container for state in states.values() for container in state.containers)
    running = {container.service for container in found if container.state not in ("exited", "created")}
    idle = needs.keys() - running.intersection(named or running)
    waves = (*reversed(_list_unplaced(states)), *_sort_in_waves(users, idle))
    return [own for wave in waves if (own := [name for name in wave if name in named or not named])]


def _list_unplaced(states: States) -> list[list[str]]:
    found = {container.service for state in states.values() for container in state.containers}
    return [[name] for name in sorted(found - find_placement(states)["services"].keys())]


def _find_needs(placement: Placement) -> dict[str, list[str]]:
    """Return the services that start before each placed one."""
    placed, needs = [*placement["services"]], {}
    for number, name in enumerate(placed):
        # An older record has only the order.
        needed = placement["dependencies"].get(name, placed[:number])
        needs[name] = [other for other in needed if other in placed]
    # A cluster may have to know which of its members has stopped last.
    for fellows in placement["members"]:
        for earlier, later in pairwise(name for name in placed if name in fellows):
            needs[later].append(earlier)
    return needs


def _sort_in_waves(earlier: dict[str, list[str]], idle: Collection[str] = ()) -> Iterator[list[str]]:
    """Yield groups of services, each after its ``earlier`` ones. An ``idle`` service makes none wait."""
    sorter = TopologicalSorter(earlier)
    try:
        sorter.prepare()
    except CycleError:
        # The services are of several releases.
        yield from ([name] for name in earlier)
        return
    while sorter.is_active():
        wave: list[str] = []
        while ready := sorter.get_ready():
            wave += ready
            sorter.done(*(name for name in ready if name in idle))
        yield sorted(wave)
        sorter.done(*(name for name in wave if name not in idle))
