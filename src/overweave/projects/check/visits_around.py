"""Visits before and after a task that leaves the releases as they are, such as `restart`, or the replacement
of a network."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from copy import copy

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
    """It needs no record: the hosts note which sites have answered, for as long as the containers last."""

    def __init__(self, session: Session) -> None:
        self._session = session
        spared = spare_projects(read_entries(session, only_unvisited=True))
        self._order = VisitOrder(settings=spared, is_patient=True)
        self._before: dict[str, list[Visit]] = {}

    def visit_before(self, networks: Collection[str] = ()) -> None:
        """Visit the sites of all projects, and of all Compose projects on some networks. A further call adds
        to the results."""
        session, order = self._session, self._order | {"networks": sorted(networks)}
        session.progress("", Activity("visiting the sites before the change"))
        for host, visits in visit_hosts(session, session.fleet.names, order).items():
            self._before.setdefault(host, []).extend(visits)

    def narrow(self, session: Session) -> VisitsAround:
        """Return these visits for a session that may have fewer hosts."""
        narrowed = copy(self)
        narrowed._session = session
        narrowed._before = {host: seen for host, seen in self._before.items() if host in session.hosts}
        return narrowed

    def judge_sites(
        self, started: Collection[tuple[str, str]] = (), timeout: float | None = None
    ) -> Sequence[Finding]:
        """Return the findings of the sites that have answered before, and of the projects whose services were
        ``started``."""
        order = order_second_visits({project for project, _ in started}, self._before, self._order)
        if not (started or order["sites"]):
            return ()
        check = SiteCheck(
            self._session, order, before=self._before, started=started, seconds=choose_patience(timeout)
        )
        projects = survey_fleet(self._session, visits=order)[0]
        return drop_accepted(self._session, check.judge_sites(projects))
