"""Finds the members that a plan for the fleet takes down, as with their engines, and plans the waits."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from overweave.fleet.session import Session
from overweave.projects.steps.base import ProjectStep
from overweave.projects.steps.members import Member
from overweave.projects.survey.facts import States
from overweave.remote.steps import PassGate, Plan, Stage, Step

from .downtime import Projects
from .members import examine_distributed_sets, plan_stop_wait


def plan_outage_waits(session: Session, projects: Projects, plan: Plan) -> list[tuple[Step, Sequence[Stage]]]:
    """Return the steps of a plan before which some members have to be healthy, each with its waits."""
    waits: dict[int, list[Stage]] = {}
    for project, states in projects.items():
        for found in examine_distributed_sets(states):
            for index, leaving in _list_outages(plan, states, found.members):
                host = plan.steps[index].host
                for wait in plan_stop_wait(session, project, found, leaving):
                    waits.setdefault(index, []).append(Stage("health", (replace(wait, host=host),)))
                # The restart may cure a sick member, so the next outage waits for that.
                cured = [m for m in leaving if found.healthy and m not in (*found.healthy, *found.starting)]
                found = found._replace(starting=[*found.starting, *cured])
    return [(plan.steps[index], stages) for index, stages in waits.items()]


def _list_outages(
    plan: Plan, states: States, members: Collection[Member]
) -> Iterator[tuple[int, Sequence[Member]]]:
    """Yield the members that are down at one time, each time with the index of the first step that stops
    one. A member is back only once a gate has required its host's containers to run."""
    first, leaving, down = 0, list[Member](), set[str]()
    for index, step in enumerate(plan.steps):
        if stopped := _list_stopped_members(step, states, members):
            first = first if leaving else index
            leaving += stopped
            down.add(step.host)
        elif isinstance(step, PassGate):
            down -= step.containers.keys()
            if leaving and not down:
                yield first, leaving
                leaving = []
    if leaving:
        yield first, leaving


def _list_stopped_members(step: Step, states: States, members: Collection[Member]) -> list[Member]:
    if isinstance(step, ProjectStep) or step.host not in states:
        return []
    services = {c.service for c in states[step.host].containers if c.name in step.restarts}
    return [(name, host) for name, host in members if host == step.host and name in services]
