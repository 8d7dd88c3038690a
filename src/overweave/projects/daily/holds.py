"""Foresees whose callers wait during a restart. Its steps need none of this, and ask at each stop."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.agent.project.holds.callees import survey_callees
from overweave.core.grouping import group_by_key
from overweave.fleet.session import Session
from overweave.projects.planning.holds import HoldOutlook, Stop, foresee_holds
from overweave.projects.survey.facts import HostState, find_placement, survey_host
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Plan

from .control import StartContainers


def foresee_restarts(session: Session, plan: Plan) -> dict[str, HoldOutlook]:
    """Return the outlook of each project whose running containers a plan restarts."""
    steps = (step for step in plan.steps if isinstance(step, StartContainers) and step.running)
    stops = group_by_key(
        (step.project, Stop(name, step.host, [step.host])) for step in steps for name in step.services
    )
    return {project.name: _foresee_restart(session, project, own) for project, own in stops.items()}


def _foresee_restart(session: Session, project: RemoteProject, stops: Sequence[Stop]) -> HoldOutlook:
    def survey_callers(host: str) -> HostState:
        found = project.call(session, host, survey_callees, [s.service for s in stops if s.host == host])
        state, listening = survey_host(session, host).get_state(project.name), found["listening"]
        return replace(state, listening={name: {} for name in listening}, addresses=found["addresses"])

    states = session.each(session.fleet.names, survey_callers).all()
    running = (stop for stop in stops if states[stop.host].runs(stop.service))
    away = [name for name in session.wanted.names if name not in states]
    return foresee_holds(states, find_placement(states), running, away)
