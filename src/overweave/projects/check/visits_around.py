"""Visits the sites before a change, and compares them with themselves after it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from overweave.agent.model.placement import VisitSettings
from overweave.agent.model.visits import Visit, VisitOrder
from overweave.core.findings import Finding
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.projects.survey.facts import survey_fleet
from overweave.projects.visits.rounds import (
    SiteCheck,
    choose_patience,
    order_second_visits,
    read_entries,
    spare_projects,
    visit_hosts,
)

from .placements import drop_accepted


class VisitsAround:
    """The visits around one operation, which waits for sites as the user's ``timeout`` says. ``before`` has
    the first ones, by host. ``has_sampled`` says that a release has already visited its replicas."""

    def __init__(self, timeout: float | None) -> None:
        self.timeout, self.has_sampled = timeout, False
        self._order = VisitOrder()
        self.before: dict[str, list[Visit]] = {}

    def visit_before(
        self,
        session: Session,
        hosts: Collection[str],
        networks: Collection[str],
        settings: Mapping[str, VisitSettings] | None = None,
        replicas: Mapping[str, int] | None = None,
    ) -> None:
        """Visit the sites of all projects, and of all Compose projects on some networks. ``settings`` replace
        those that the hosts have for a project, and the sites of the projects in ``replicas`` are sampled.
        A further call adds to the results."""
        spared = spare_projects(read_entries(session, only_unvisited=True))
        self._order = VisitOrder(
            networks=sorted(networks),
            settings={**(settings or {}), **spared},
            is_patient=True,
            replicas={**(replicas or {})},
        )
        session.progress("", Activity("visiting the sites before the change"))
        for host, visits in visit_hosts(session, hosts, self._order).items():
            self.before.setdefault(host, []).extend(visits)

    def prepare_check(
        self, session: Session, projects: Collection[str], started: Collection[tuple[str, str]]
    ) -> SiteCheck:
        """Return the check of some projects' sites, and of all that have answered before on the session's
        hosts. ``started`` has each project and service that the change has started."""
        before = {host: visits for host, visits in self.before.items() if host in session.hosts}
        order = order_second_visits(projects, before, self._order)
        if self.has_sampled:
            order["samples_replicas"] = False
        return SiteCheck(
            session, order, before=before, started=started, seconds=choose_patience(self.timeout)
        )

    def judge_sites(self, session: Session, started: Collection[tuple[str, str]]) -> Sequence[Finding]:
        """Make that check for the projects of the ``started`` services, and return its findings."""
        check = self.prepare_check(session, {project for project, _ in started}, started)
        if not (started or check.order["sites"]):
            return ()
        return drop_accepted(session, check.judge_sites(survey_fleet(session, visits=check.order)[0]))
