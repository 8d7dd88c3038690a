"""Applies the rule for projects in each of the monitor's rounds."""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING

from overweave.agent.check.survey import ENGINE_SECONDS, ContainerSurveyor, Survey
from overweave.agent.model.behind import judge_old_releases, list_skipped
from overweave.agent.model.health import judge_disks, judge_project, list_unfinished
from overweave.agent.model.homeless import GONE, SILENT, advise_on_homeless, judge_homeless
from overweave.agent.model.host_health import (
    NOT_RUNNING,
    UNFINISHED,
    UNHEALTHY,
    Ailment,
    HostHealth,
    is_served_on,
    name_service,
)
from overweave.agent.model.members import find_set
from overweave.agent.model.placement import STATE_FOLDER, ProjectRecord
from overweave.agent.model.probe_messages import Listing
from overweave.agent.model.record_format import describe_damage
from overweave.agent.model.records import MAX_FIELD_ITEMS, MAX_TEXT_LENGTH, VISITS, Result, RunningVersion
from overweave.agent.model.redundancy import judge_redundancy, list_group_hosts, list_redundant_groups
from overweave.agent.model.visit_health import judge_visits
from overweave.agent.model.visits import YOUNG_SECONDS, Visit
from overweave.agent.project.base.state import read_records
from overweave.agent.project.health.observer import HealthObserver
from overweave.agent.project.health.versions import list_running_versions
from overweave.agent.project.visits.notes import MONITOR_FILE, TASKS_FILE, save_notes
from overweave.agent.project.visits.repeats import VisitRepeater
from overweave.agent.project.visits.visitor import Visitor
from overweave.agent.runtime.engine import EngineClient, EngineError

from .host_lock import is_locked_for_change
from .sites import shorten_url
from .visit_watch import VisitWatch

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

BLIND_SECONDS = 60
"""For so long, the last observation stands if the engine keeps silent about a container that it starts."""
CHANGE_SECONDS = 120
"""For so long, any run that changes the host excuses a new fault. It may only be waiting for a yes."""
MAX_ASKED_HOSTS = 5


class ChangeExcuses:
    """Tells the errors that a running change explains, such as a service that has not yet arrived."""

    def __init__(self) -> None:
        self._since: dict[tuple[str, str], float] = {}

    def excuse_errors(
        self, ailments: Sequence[Ailment], changing: Collection[str], now: float, *, is_locked: bool
    ) -> list[Ailment]:
        """Return the ailments without those that a change explains. An error that is older than the run which
        has the host's lock stays. ``changing`` has the projects with an unfinished change."""
        subjects = {(a.project, a.service) for a in ailments if a.is_error and a.project}
        self._since = {key: self._since.get(key, now) if is_locked else float("inf") for key in subjects}
        excused = {
            key
            for key, since in self._since.items()
            if since <= now and (key[0] in changing or now - since < CHANGE_SECONDS)
        }
        return [a for a in ailments if (a.project, a.service) not in excused]


class ProjectWatch:
    """Observes and judges a host's projects. ``witnesses`` are the other hosts that the next round should
    ask, because they may stand in for a sick replica, share a set or a service with this one, or were
    skipped by an update. ``visits`` have the answers that were last judged, and ``versions`` what runs."""

    def __init__(self, host: str, *, keeps_notes: bool = False) -> None:
        self.witnesses: list[str] = []
        self.visits: Sequence[Visit] = ()
        self._host, self._keeps_notes = host, keeps_notes
        self._engine = EngineClient(ENGINE_SECONDS)
        self._observer = HealthObserver(self._engine, ENGINE_SECONDS)
        self._surveyor, self._excuses = ContainerSurveyor(host), ChangeExcuses()
        self._visitor = Visitor(self._engine)
        self._visit_watch = VisitWatch(VisitRepeater(is_locked_for_change))
        self._containers: set[str] = set()
        self.versions: tuple[RunningVersion, ...] = ()
        self._stamps: object = None
        self._records: dict[str, ProjectRecord] = {}
        self._damage: dict[str, str] = {}
        self._seen: tuple[dict[str, ProjectRecord], HostHealth] = {}, HostHealth()
        self._seen_time = float("-inf")

    @property
    def disk_use(self) -> float:
        """The used share of the fullest disk."""
        return max((disk.used_share for disk in self._seen[1].disks), default=0)

    @property
    def is_waiting_for_visits(self) -> bool:
        return self._visit_watch.is_waiting

    def survey_host(self) -> Survey:
        """Survey the host's containers, and observe the projects. Raises `EngineError`."""
        survey, serving = self._surveyor.survey(), self.observe_projects().serving
        return survey._replace(serving=serving[:MAX_FIELD_ITEMS], versions=self.versions[:MAX_FIELD_ITEMS])

    def observe_projects(self) -> HostHealth:
        """Look at the projects' containers, data and disks, and list their visits. Raises `EngineError`."""
        self._reload_changed_records()
        try:
            health, versions = HostHealth(), self.versions[:0]
            if self._records:
                entries = self._engine.get("/containers/json?all=1")
                self._containers = {entry["Id"] for entry in entries}
                health = self._observer.observe(self._records, entries)
                health = health._replace(visits=self._visitor.list_visits(self._records, entries, {}))
                versions = list_running_versions(self._engine, self._records, entries)
            self._seen, self.versions, self._seen_time = (self._records, health), versions, time.monotonic()
        except (EngineError, OSError, LookupError, TypeError, ValueError) as e:
            if time.monotonic() - self._seen_time > BLIND_SECONDS:
                raise EngineError(f"the projects can't be examined: {e}") from e
        if self._keeps_notes:
            self._observer.containers.crashes.save_notes()
        return self._seen[1]

    def _reload_changed_records(self) -> None:
        stamps = None
        with contextlib.suppress(OSError), os.scandir(STATE_FOLDER) as files:
            stamps = {f.name: (f.inode(), f.stat().st_ctime_ns) for f in files if f.name.endswith(".json")}
        if stamps != self._stamps:
            self._stamps, (self._records, self._damage) = stamps, read_records()

    def judge_projects(
        self, others: Mapping[str, Listing], members: Collection[str], silent: Collection[str] = ()
    ) -> list[Ailment]:
        """Return what is wrong by the last observation. ``others`` has this round's lists of some of the
        fleet's ``members``, and the ``silent`` ones were asked in vain."""
        records, health = self._seen
        serving = {self._host: (), **{host: listing.serving for host, listing in others.items()}}
        ailments = [*judge_disks(health.disks)]
        for project, reason in self._damage.items():
            ailments.append(Ailment(NOT_RUNNING, True, project, "", describe_damage(project, reason)))
        for project, record in records.items():
            ailments += judge_project(project, record, health, serving)
            ailments += self._judge_record(project, record, members, silent, serving)
            ailments += judge_groups(project, record, {**serving, self._host: health.serving}, self.witnesses)
            ailments += self._judge_releases(project, record, others)
        ailments += self._judge_visits(health)
        witnesses = (
            *_iter_witnesses(ailments, records, serving),
            *_iter_fellow_hosts(records),
            *_iter_stand_ins(records, silent),
            *(host for record in records.values() for host in _list_suspects(record)),
        )
        self.witnesses = [*dict.fromkeys(witnesses)][: 2 * MAX_ASKED_HOSTS]
        changing = [name for name, record in records.items() if _is_changing(record)]
        is_locked = any(ailment.is_error for ailment in ailments) and is_locked_for_change()
        return self._excuses.excuse_errors(ailments, changing, time.monotonic(), is_locked=is_locked)

    def _judge_releases(
        self, project: str, record: ProjectRecord, others: Mapping[str, Listing]
    ) -> list[Ailment]:
        running = {host: others[host].versions for host in _list_suspects(record) if host in others}
        running[record["host"]] = self.versions
        return [
            found for _, found in judge_old_releases(project, record["placement"], record["history"], running)
        ]

    def _judge_visits(self, health: HostHealth) -> list[Ailment]:
        starting = {c.id for c in health.containers if c.uptime < YOUNG_SECONDS and not c.has_crashed}
        self.visits = self._visit_watch.follow_visits(health.visits, starting)
        if self.visits:
            save_notes(MONITOR_FILE if self._keeps_notes else TASKS_FILE, self.visits, self._containers)
        return [ailment for _, ailment in judge_visits(self.visits, self._host, time.time())]

    def _judge_record(
        self,
        project: str,
        record: ProjectRecord,
        members: Collection[str],
        silent: Collection[str],
        heard: Collection[str],
    ) -> Iterator[Ailment]:
        if unfinished := list_unfinished(record):
            problem = f"a change of {', '.join(unfinished)} in project {project} is half done"
            yield Ailment(UNFINISHED, True, project, "", problem)
        # Otherwise the project was started under other names for the hosts.
        if record["host"] != self._host:
            return
        placement = record["placement"]
        gone = {host for hosts in placement["services"].values() for host in hosts}.difference(members)
        absences = {**dict.fromkeys(silent, SILENT), **dict.fromkeys(gone, GONE)}
        for ailment in judge_homeless(project, placement, absences):
            advice = advise_on_homeless(project, placement, ailment.service, absences, heard)
            yield ailment._replace(problem=f"{ailment.problem}; {advice}")


def _list_suspects(record: ProjectRecord) -> list[str]:
    """Return the skipped hosts that this one asks in each round, since they don't know what they have missed.
    Only a few of a project's hosts ask."""
    skipped = [*dict.fromkeys(host for _, host in list_skipped(record["placement"]))]
    placed = sorted({host for hosts in record["placement"]["services"].values() for host in hosts})
    asking = [host for host in placed if host not in skipped] or placed
    return skipped[:MAX_ASKED_HOSTS] if record["host"] in asking[:MAX_ASKED_HOSTS] else []


def _iter_stand_ins(records: Mapping[str, ProjectRecord], silent: Collection[str]) -> Iterator[str]:
    """Yield the hosts of each service that has a ``silent`` one, to learn whether it runs anywhere."""
    for record in records.values():
        for hosts in record["placement"]["services"].values():
            if any(host in silent for host in hosts):
                yield from hosts[:MAX_ASKED_HOSTS]


def _iter_witnesses(
    ailments: Sequence[Ailment], records: Mapping[str, ProjectRecord], serving: Mapping[str, Collection[str]]
) -> Iterator[str]:
    """Yield, for each sick service, a host that stands in for it, or else some that might."""
    for sick in (a for a in ailments if a.service and a.check in (NOT_RUNNING, UNHEALTHY)):
        able = [host for host in serving if name_service(sick.project, sick.service) in serving[host]]
        placement = records[sick.project]["placement"]
        fellows = find_set(placement["members"], sick.service) or [sick.service]
        yield from able[:1] or list_group_hosts(placement, fellows)[:MAX_ASKED_HOSTS]


def _list_own_groups(record: ProjectRecord) -> list[list[str]]:
    """Return the sets and replicated services that a host has a part in, and whose hosts it can all ask."""
    placement = record["placement"]
    spans = ((group, list_group_hosts(placement, group)) for group in list_redundant_groups(placement))
    return [group for group, hosts in spans if record["host"] in hosts and len(hosts) <= MAX_ASKED_HOSTS]


def _iter_fellow_hosts(records: Mapping[str, ProjectRecord]) -> Iterator[str]:
    for record in records.values():
        for group in _list_own_groups(record):
            yield from list_group_hosts(record["placement"], group)


def judge_groups(
    project: str, record: ProjectRecord, serving: Mapping[str, Collection[str]], asked: Collection[str]
) -> Iterator[Ailment]:
    """Yield a warning for each set or replicated service that has lost a member or a replica. Only the first
    host on which it still serves says so."""
    placement = record["placement"]
    for group in _list_own_groups(record):
        hosts = list_group_hosts(placement, group)
        is_known = all(h in asked or h in serving for h in hosts) and not any(
            len(serving.get(host, ())) >= MAX_FIELD_ITEMS for host in hosts
        )
        able = [h for h in hosts if any(is_served_on(serving.get(h, ()), project, name) for name in group)]
        if is_known and able[:1] == [record["host"]]:
            yield from filter(None, [judge_redundancy(project, placement, group, serving)])


def _is_changing(record: ProjectRecord) -> bool:
    """Return whether a change of a project, or its first start, has begun and not ended."""
    return bool(list_unfinished(record)) or not record["history"]["running"]


def describe_ailment(ailment: Ailment, host: str) -> Result:
    """Return an ailment as the result of a probe."""
    return Result(
        ailment.check,
        source_host=host,
        source=ailment.container or ailment.alias,
        source_id=ailment.alias,
        target=shorten_url(ailment.path) if ailment.check.startswith(VISITS) else "",
        target_id=f"{ailment.check} {ailment.container}{ailment.path}"[:MAX_TEXT_LENGTH],
        problem=ailment.line[:MAX_TEXT_LENGTH],
    )
