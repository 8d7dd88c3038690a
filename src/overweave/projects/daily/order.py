"""Puts the services of a running project in the order of their start, without its files. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from overweave.agent.model.placement import Placement
from overweave.projects.survey.facts import States, find_placement


def list_waves(states: States) -> list[list[str]]:
    """Return a project's services in groups, each of which depends only on earlier ones. Nothing is known of
    those that are not placed, so they come last, one by one."""
    placement = find_placement(states)
    found = {container.service for state in states.values() for container in state.containers}
    unplaced = sorted(found - placement["services"].keys())
    return [*_group_placed(placement), *([name] for name in unplaced)]


def _group_placed(placement: Placement) -> Iterator[list[str]]:
    placed, sorter = [*placement["services"]], TopologicalSorter[str]()
    for number, name in enumerate(placed):
        # An older record has only the order.
        needed = placement["dependencies"].get(name, placed[:number])
        sorter.add(name, *(other for other in needed if other in placed))
    # A cluster may have to know which of its members has stopped last.
    for fellows in placement["members"]:
        for earlier, later in pairwise(name for name in placed if name in fellows):
            sorter.add(later, earlier)
    try:
        sorter.prepare()
    except CycleError:
        # The services are of several releases.
        yield from ([name] for name in placed)
        return
    while ready := sorted(sorter.get_ready()):
        yield ready
        sorter.done(*ready)
