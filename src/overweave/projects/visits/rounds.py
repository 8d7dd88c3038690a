"""Has the hosts make their visits, repeats these while a failure may pass, and judges them."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from overweave.agent.model.host_health import CERTIFICATE
from overweave.agent.model.placement import VisitSettings, make_empty_settings
from overweave.agent.model.visit_health import judge_visits
from overweave.agent.model.visits import YOUNG_SECONDS, ListedVisit, Visit, VisitOrder
from overweave.agent.project.visits.requests import list_logging, read_logs, visit_sites
from overweave.core.compose import WantedVisits
from overweave.core.errors import UsageError
from overweave.core.findings import Finding
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.inventory.compose.read import read_project_name
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors

from .advice import (
    READ_LINES,
    Suspect,
    Trouble,
    explain_trouble,
    find_unmade_visits,
    list_suspects,
    pick_suspects,
)
from .memory import Visits, list_passing
from .settings import apply_inventory

BLIP_SECONDS = 3.0
"""For so long, any failure is tried again."""
FIRST_SECONDS = 15.0
"""How long a change waits for a new site."""
RECOVERY_SECONDS = 120.0
"""How long a verdict waits for a site that has answered before, unless --timeout says otherwise."""
MAX_LOGGED = 6
Projects = Mapping[str, States]
Awaited = tuple[float, str, Visit]
"""The seconds for which a visit is worth further tries, its host, and the visit."""


def read_entries(session: Session, *, only_unvisited: bool = False) -> dict[str, WantedVisits]:
    """Return what the inventory says of its projects' visits, as far as this machine knows their names."""
    entries = {}
    for source in session.wanted.compose:
        if source.visits and (source.visits.is_off or not only_unvisited):
            with contextlib.suppress(UsageError):
                entries[source.project or read_project_name(source)] = source.visits
    return entries


def spare_projects(entries: Mapping[str, WantedVisits]) -> dict[str, VisitSettings]:
    """Return the settings that turn visits off where the inventory does, and the hosts may not yet."""
    off = make_empty_settings() | {"is_off": True}
    return {name: off for name, wanted in entries.items() if wanted.is_off}


def visit_hosts(session: Session, hosts: Collection[str], order: VisitOrder) -> dict[str, list[Visit]]:
    """Return the visits of the hosts that can make them. Other checks report the rest."""

    def visit_host(host: str) -> list[Visit]:
        rows = RemoteProject("").call(session, host, visit_sites, order)
        with translate_parse_errors("its visits can't be read", host=host):
            return [*map(Visit.decode, rows)]

    return dict(session.each(hosts, visit_host).values)


@dataclass
class SiteCheck:
    """The visits of one verdict. ``visits`` has the latest, and ``projects`` what the hosts ran then.

    - ``entries``: what the inventory says, which outranks the hosts' records.
    - ``before``: the visits before a change; None if there is no change.
    - ``started``: each project and service that the change has started.
    - ``seconds``: how long it waits for a site to come back.
    """

    session: Session
    order: VisitOrder
    entries: Mapping[str, WantedVisits] = field(default_factory=dict)
    before: Visits | None = None
    started: Collection[tuple[str, str]] = ()
    seconds: float = 0
    visits: Visits = field(default_factory=dict)
    projects: Projects = field(default_factory=dict)

    @classmethod
    def create(cls, session: Session, names: Collection[str] = (), seconds: float = 0) -> SiteCheck:
        """Return the check of some projects as they are, or of all."""
        entries = read_entries(session)
        order = VisitOrder(settings=spare_projects(entries), samples_replicas=True)
        return cls(session, order | {"projects": [*names]} if names else order, entries, seconds=seconds)

    def judge_sites(self, projects: Projects, *, has_hope: bool = True) -> list[Finding]:
        """Return the findings, given a survey with the order's visits. Only a check that ``has_hope`` waits
        for a slow start."""
        self.projects, hosts = projects, next(iter(projects.values()), {})
        self._take_visits({host: state.health.visits for host, state in hosts.items()})
        if self._follow_inventory():
            self._take_visits(visit_hosts(self.session, hosts, self.order))
        self._repeat_while(lambda: self._iter_awaited(has_hope=has_hope))
        return [*self.explain_troubles(self.list_troubles()), *self._find_unmade_visits()]

    def _take_visits(self, visits: Visits) -> None:
        addresses = {host.name: host.access.address for host in self.session.wanted.hosts}
        self.visits = {
            host: [visit._replace(host_address=addresses.get(host, "")) for visit in own]
            for host, own in visits.items()
        }

    def _follow_inventory(self) -> bool:
        """Put the inventory's settings into the order where the hosts have others. Return whether any do."""
        settings = dict(self.order.get("settings", {}))
        for name in self.entries.keys() & self.projects.keys() - settings.keys():
            placement = find_placement(self.projects[name])
            wanted = apply_inventory(name, self.projects[name], self.entries[name])
            if placement["serial"] and wanted != placement["visits"]:
                settings[name] = wanted
        has_news = settings != self.order.get("settings", {})
        self.order = self.order | {"settings": settings}
        return has_news

    def visit_all(self) -> None:
        self._take_visits(visit_hosts(self.session, self.session.fleet.names, self.order))

    def visit_again(self, failed: Sequence[tuple[str, Visit]]) -> None:
        """Repeat only these visits of some hosts. One that can't be made now keeps its answer."""
        order = self.order | {"only": [list(site) for site in {visit.site for _, visit in failed}]}
        made = visit_hosts(self.session, {host for host, _ in failed}, order)
        self._take_visits(
            {
                host: [*made.get(host, ()), *(v for v in own if not _pick_same(v, made.get(host, ())))]
                for host, own in self.visits.items()
            }
        )

    def pause_for(self, host: str, visit: Visit, seconds: float, waited: float, remark: str = "") -> None:
        """Say which visit is awaited for so many seconds, and wait until its next try."""
        answer = (visit.is_listed and visit.describe_mismatch()) or visit.describe_answer()
        line = f"waiting up to {seconds:.0f} s for {visit.format_url(host)}, which {answer}{remark}"
        self.session.progress(host, Activity(to_safe_line(line, 300)))
        self.session.clock.pause(0.5 if waited < 5 else 2)

    def _repeat_while(self, list_awaited: Callable[[], Iterable[Awaited]]) -> None:
        """Repeat the visits until none is awaited, or its time is up. A host that fails keeps its last
        answers."""
        clock = self.session.clock
        began = clock.monotonic()
        while awaited := max(list_awaited(), key=lambda found: found[0], default=None):
            seconds, host, visit = awaited
            if (waited := clock.monotonic() - began) >= seconds:
                return
            self.pause_for(host, visit, seconds, waited)
            self._take_visits({**self.visits, **visit_hosts(self.session, self.visits, self.order)})

    def _iter_awaited(self, *, has_hope: bool) -> Iterator[Awaited]:
        changed = {project for project, _ in self.started}
        for host, visit, ailment in self.list_errors():
            if not ailment.may_heal:
                continue
            may_be_starting = self.before is None or visit.project in changed or self.has_passed(visit)
            patience = max(self.seconds if may_be_starting else 0, self._find_start_seconds(visit.project))
            yield max(BLIP_SECONDS, patience if has_hope else 0), host, visit
        if not has_hope:
            return
        for host, own in self.visits.items():
            served = {(visit.container, visit.name, visit.path) for visit in own if visit.is_answered}
            for visit in own:
                is_new = visit.project in changed and not (visit.is_listed or self.find_earlier(visit))
                is_silent = (visit.container, visit.name, visit.path) not in served
                if is_new and is_silent and not visit.is_misdirected and (visit.is_routed or not visit.proxy):
                    yield min(FIRST_SECONDS, self.seconds), host, visit

    def _find_start_seconds(self, project: str) -> float:
        """Return for how long a container of a project may still be starting. A change knows that better."""
        states = self.projects.get(project, {}) if self.before is None else {}
        containers = (c for state in states.values() for c in state.health.containers if c.project == project)
        fresh = (YOUNG_SECONDS - c.uptime for c in containers if c.is_serving and not c.has_crashed)
        return max(fresh, default=0)

    def find_earlier(self, visit: Visit, host: str = "") -> list[Visit]:
        """Return the same visit before the change, on one host or on any."""
        before = (own for at, own in (self.before or {}).items() if host in ("", at))
        return _pick_same(visit, [earlier for own in before for earlier in own])

    def has_passed(self, visit: Visit) -> bool:
        """Return whether a visit has passed before the change."""
        return bool(_pick_same(visit, list_passing(self.before or {}, time.time())))

    def list_troubles(self) -> list[Trouble]:
        """Return what is wrong with the latest visits."""
        return [
            Trouble(host, visit, ailment._replace(is_error=ailment.is_error and not self._is_meant(visit)))
            for host, own in self.visits.items()
            for visit, ailment in judge_visits(own, host, time.time())
        ]

    def list_errors(self) -> list[Trouble]:
        """Return the troubles that make a verdict red."""
        rules = self.session.fleet.check.accept
        return [
            Trouble(host, visit, ailment)
            for host, visit, ailment in self.list_troubles()
            if ailment.is_error
            and not any(r.covers(ailment.check, [host], (ailment.alias, ailment.container)) for r in rules)
        ]

    def _is_meant(self, visit: Visit) -> bool:
        """Return whether a site was down before a change, which has left some of its services stopped."""
        return self._has_stopped_service(visit.project) and not self.has_passed(visit)

    def _has_stopped_service(self, project: str) -> bool:
        if self.before is None or not (states := self.projects.get(project)):
            return False
        placement = find_placement(states)
        return any(
            (project, name) not in self.started
            and not any(
                c.is_running or c.has_finished for s in states.values() for c in s.list_containers(name)
            )
            for name in placement["services"].keys() - {*placement["jobs"]}
        )

    def explain_troubles(self, troubles: Sequence[Trouble], seconds: float = 0) -> list[Finding]:
        """Return the findings of troubles. The first errors get the last lines of logs. If the visits have
        failed for some ``seconds``, older lines count only for the services that the change has started."""
        logged = [t for t in troubles if t.ailment.is_error and t.ailment.check != CERTIFICATE][:MAX_LOGGED]
        logs = self._read_logs(logged, seconds)
        return [
            explain_trouble(trouble, self.projects, logs[logged.index(trouble)] if trouble in logged else {})
            for trouble in troubles
        ]

    def _read_logs(self, troubles: Sequence[Trouble], seconds: float) -> list[dict[str, str]]:
        """Return, for each trouble, the last words of the services that may explain it."""
        session, remote = self.session, RemoteProject("")
        possible = [list_suspects(trouble, self.projects) for trouble in troubles]
        ids = _group_ids(possible)
        active = session.each(ids, lambda host: remote.call(session, host, list_logging, ids[host])).values
        logging = {key for keys in active.values() for key in keys}
        picked = [
            pick_suspects(trouble.visit, suspects, logging, self.started)
            for trouble, suspects in zip(troubles, possible, strict=True)
        ]
        wanted = _group_ids(picked)
        ages = {s.container.id: seconds for own in picked for s in own if s.service not in self.started}
        read = session.each(
            wanted, lambda h: remote.call(session, h, read_logs, wanted[h], READ_LINES, ages)
        ).values
        return [
            {
                s.name_beside(trouble.visit.project): read.get(s.host, {}).get(s.container.id, "")
                for s in suspects
            }
            for trouble, suspects in zip(troubles, picked, strict=True)
        ]

    def _find_unmade_visits(self) -> Iterator[Finding]:
        """Yield an error for each listed visit whose port nobody has, if all services' hosts were asked."""
        placed = (find_placement(states)["services"].values() for states in self.projects.values())
        if any(host not in self.visits for services in placed for hosts in services for host in hosts):
            return
        made = [visit for own in self.visits.values() for visit in own]
        for name in self.projects.keys() & self.order.get("projects", self.projects):
            placement = find_placement(self.projects[name])
            if not (placement["is_down"] or self._has_stopped_service(name)):
                rows = self.order.get("settings", {}).get(name, placement["visits"])["listed"]
                yield from find_unmade_visits(name, [ListedVisit(*row) for row in rows], made)


def _group_ids(suspects: Iterable[Sequence[Suspect]]) -> dict[str, list[str]]:
    return group_by_key({(suspect.host, suspect.container.id) for own in suspects for suspect in own})


def _pick_same(visit: Visit, others: Sequence[Visit]) -> list[Visit]:
    return [
        other for other in others if other.is_listed == visit.is_listed and other.site.is_same(visit.site)
    ]


def order_second_visits(projects: Collection[str], before: Visits, first: VisitOrder) -> VisitOrder:
    """Return the order for after a change: its own projects, and the other sites that have answered
    ``before``, in the ``first`` order."""
    sites = [list(visit.site) for visit in list_passing(before, time.time())]
    spared = {name: found for name, found in first.get("settings", {}).items() if found["is_off"]}
    has_changed = bool(first)
    return VisitOrder(
        projects=[*projects],
        sites=sites,
        settings=spared,
        is_patient=has_changed,
        samples_replicas=has_changed,
    )


def choose_patience(timeout: float | None) -> float:
    """Return how long the verdict on a change waits for a site. It undoes nothing, so a site that stays down
    must not keep the user waiting for as long as a health check may, unless they ask for that."""
    return RECOVERY_SECONDS if timeout is None else timeout
