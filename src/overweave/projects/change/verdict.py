"""Checks the projects at the end of a change."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.checks.check.run import check_projects
from overweave.checks.check.verdict import CheckVerdict
from overweave.checks.probing.check_agents import CheckAgents
from overweave.core.findings import Finding
from overweave.fleet.session import Session
from overweave.projects.check.placements import check_placements
from overweave.projects.planning.model import ProjectPlan
from overweave.projects.visits.rounds import SiteCheck

from .networks import find_faults_below, list_warnings
from .plan import ChangePlan


def check_result(
    session: Session,
    planned: ChangePlan,
    agents: CheckAgents | None,
    sites: SiteCheck,
    held: Sequence[Finding],
    *,
    is_trusted: bool,
) -> CheckVerdict:
    """Return the verdict on a change, with the errors for its ``held`` files. If the fleet ``is_trusted``
    without preflight, that runs after a failure."""
    names = [project.name for project in planned.projects]
    ignored = {(project.name, name) for project in planned.projects for name in _list_untouched(project)}
    warnings = list_warnings(planned, session.found)
    verdict = check_projects(
        session,
        names,
        lambda: [*check_placements(session, names, ignored, is_patient=True, sites=sites), *held, *warnings],
        agents,
    )
    verdict = replace(verdict, visits=sites.visits)
    if is_trusted and verdict.failures:
        return replace(verdict, findings=(*find_faults_below(session), *verdict.findings))
    return verdict


def _list_untouched(project: ProjectPlan) -> list[str]:
    """Return the services that need not run after a change: those that it has left out, and those that were
    stopped and that it has not started."""
    idle = (name for name in project.places if not any(state.runs(name) for state in project.states.values()))
    return [*project.bundle.unselected, *(name for name in idle if name not in project.started)]
