"""Decides which sites a project's record has as answered. That is what keeps a second run from turning green
after a first one has broken a site. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from overweave.agent.model.visit_health import judge_visits
from overweave.agent.model.visits import Site, Visit
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import States, find_placement

Visits = Mapping[str, Sequence[Visit]]
"""By host."""
UNKNOWN_RELEASE = -1


def list_failing(visits: Visits, now: float) -> list[Visit]:
    """Return the visits that the rule takes for errors."""
    judged = (pair for host, own in visits.items() for pair in judge_visits(own, host, now))
    return [visit for visit, ailment in judged if ailment.is_error]


def list_passing(visits: Visits, now: float) -> list[Visit]:
    """Return the visits that have all that is expected of them."""
    failing = list_failing(visits, now)
    return [v for own in visits.values() for v in own if v.is_passed and v not in failing]


def list_remembered(states: States) -> list[Site]:
    """Return the sites in the hosts' records. The newest copy of the history comes first."""
    records = sorted((state.record for state in states.values()), key=lambda r: -r["history"]["serial"])
    return _drop_repeats(Site(*row) for record in records for row in record["answered"])


def _drop_repeats(sites: Iterable[Site]) -> list[Site]:
    """Return the first of the sites that differ only in their release."""
    first: dict[Site, Site] = {}
    for site in sites:
        first.setdefault(site._replace(release=0), site)
    return list(first.values())


def _to_rows(sites: Iterable[Site]) -> list[list[Any]]:
    return sorted(map(list, _drop_repeats(sites)))


def remember_before(states: States, passing: Sequence[Visit]) -> list[list[Any]]:
    """Return a project's `ProjectRecord.answered` for the time of a change. It has all sites that have just
    answered, also those of other projects."""
    release = find_history(states)["current"]
    return _to_rows((*(visit.site._replace(release=release) for visit in passing), *list_remembered(states)))


def remember_after(
    project: str, states: States, visits: Visits, started: Collection[str], now: float
) -> list[list[Any]]:
    """Return a project's `ProjectRecord.answered` after a change that has ``started`` some services."""
    known, release = list_remembered(states), find_history(states)["current"]
    sites = []
    # A site that fails on any host keeps its release.
    for visit in list_failing(visits, now):
        same = next(filter(visit.site.is_same, known), None)
        if same or (visit.project == project and visit.has_answered):
            sites.append(visit.site._replace(release=same.release if same else UNKNOWN_RELEASE))
    sites += (v.site._replace(release=release) for v in list_passing(visits, now) if v.project == project)
    # These may be stopped, or on a host that was skipped. A started service has dropped its port on purpose.
    untouched = {*find_placement(states)["services"]} - {*started}
    unvisited = [site for site in known if not any(map(site.is_same, sites))]
    return _to_rows((*sites, *(s for s in unvisited if s.project == project and s.service in untouched)))
