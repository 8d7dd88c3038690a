"""What the projects are owed after any change to the fleet: new translations, and a visit to their sites.

The imports from projects/ are late, so that a fleet without projects does not wait for them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from overweave.core.findings import Finding
from overweave.fleet.session import Session
from overweave.remote.steps import Plan
from overweave.remote.steps.endpoints import DetachContainer

from .model import Aftercare
from .questions import SeenSteps

if TYPE_CHECKING:
    from overweave.projects.check.visits_around import VisitsAround


def follow_up(session: Session, applied: Plan) -> None:
    """Tell the projects' clients the addresses that an applied plan may have changed."""
    if applied and session.fleet.names and (session.found.books or session.found.placements):
        from overweave.projects.hosts.addresses import update_translations

        update_translations(session, applied)


class SiteVisits:
    """Visits the sites before and after a change, if that disturbs containers."""

    def __init__(self, session: Session, aftercare: Aftercare) -> None:
        self._session = session
        self._aftercare = aftercare
        self._seen = SeenSteps()
        self._visits: VisitsAround | None = None

    def visit_before(self, plan: Plan) -> None:
        """Note which sites answer, if the plan has disturbing steps that no earlier one had."""
        steps = self._seen.take_new(plan).steps
        if not (steps and self._aftercare.visits):
            return
        networks = {step.network for step in steps if isinstance(step, DetachContainer)}
        has_projects = any(host.projects.records for host in self._session.found.hosts.values())
        if networks or self._aftercare.started or (has_projects and any(step.restarts for step in steps)):
            from overweave.projects.check.visits_around import VisitsAround

            self._visits = self._visits or VisitsAround(self._aftercare.timeout)
            self._visits.visit_before(self._session, self._session.fleet.names, networks)

    def judge_sites(self, remaining: Session) -> Sequence[Finding]:
        """Return the findings of the sites that have answered before, on the hosts that remain."""
        if not (self._visits and remaining.fleet.names):
            return ()
        return self._visits.judge_sites(remaining, self._aftercare.started)
