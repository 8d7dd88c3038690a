"""Finds the services that a failed or interrupted run has left between two hosts. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from overweave.projects.steps.services import AwaitServices, StartServices, StopServices
from overweave.remote.steps import Step


class Stranded(NamedTuple):
    """A service ``is_back`` if it runs on its source again, and ``is_settled`` if its move is undone, too."""

    project: str
    service: str
    source: str
    target: str
    has_started: bool
    is_back: bool = False
    is_settled: bool = False


def find_stranded(
    project: str, moves: Iterable[tuple[str, tuple[str, str]]], planned: Sequence[Step], done: Sequence[Step]
) -> list[Stranded]:
    """Return the services of the ``moves`` that may have stopped, and are not known to be healthy again."""
    ended = {id(step) for step in done}

    def list_steps(kind: type[StopServices | StartServices | AwaitServices], service: str) -> list[Step]:
        own = (step for step in planned if isinstance(step, kind) and service in step.services)
        return [step for step in own if step.project.name == project]

    stranded = []
    for service, (source, target) in moves:
        stops, starts, waits = (
            list_steps(kind, service) for kind in (StopServices, StartServices, AwaitServices)
        )
        if stops and waits and _has_begun(stops[0], planned, ended) and id(waits[-1]) not in ended:
            stranded.append(Stranded(project, service, source, target, id(starts[-1]) in ended))
    return stranded


def _has_begun(stop: Step, planned: Sequence[Step], ended: Collection[int]) -> bool:
    """Return whether the run has come to a stage of stops. The steps of other hosts in it may still be
    open."""
    for step in planned:
        if step is stop or (isinstance(step, StopServices) and id(step) not in ended):
            return True
        if id(step) not in ended:
            return id(stop) in ended
    return False
