"""Lists a host's visits and makes them: once for a task, or again and again for a monitor."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import is_one_off
from overweave.agent.model.programs import NGINX_PROXY
from overweave.agent.model.visits import Route, Site, Visit, VisitOrder
from overweave.agent.project.base.state import get_label, get_name, is_of_service
from overweave.agent.project.base.threads import map_side_by_side

from .choice import Claim, VisitChooser
from .entrances import ContainerReader, Entrance
from .notes import read_notes
from .repeats import VisitRepeater
from .request import VISIT_SECONDS, make_visit

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from overweave.agent.model.placement import ProjectRecord, VisitSettings
    from overweave.agent.runtime.engine import EngineClient

MAX_VISITS, MAX_THREADS = 256, 32
QUICK_SECONDS = 2.0
"""For a site that has never answered, unless the caller is patient."""


class Visitor:
    """Keeps what it has read of containers from one list to the next."""

    def __init__(self, engine: EngineClient) -> None:
        self._reader = ContainerReader(engine)

    def list_visits(
        self, records: Mapping[str, ProjectRecord], entries: Sequence[Any], order: VisitOrder
    ) -> list[Visit]:
        """Return the visits of an order, without answers, given the engine's list of all containers. Raises
        `EngineError`."""
        self._reader.keep_only(keys := {entry["Id"] for entry in entries})
        running = [e for e in entries if e["State"] == "running" and not is_one_off(e.get("Labels") or {})]
        entrances = [*filter(None, map(self._reader.read_entrance, filter(is_of_service, running)))]
        if not entrances:
            return []
        settings = _collect_settings(records, order)
        ordered = [Site(*row) for row in order.get("sites", ())]
        chooser = VisitChooser(
            settings,
            self._list_claims(entrances, running, records, settings),
            [*_list_answered(records, records), *ordered, *(site for _, site in read_notes(keys))],
        )
        projects = {*order.get("projects", settings), *_iter_attached(entries, order.get("networks", ()))}
        watched = [*_list_answered(records, projects), *ordered]
        visits = [
            visit
            for entrance in entrances
            for visit in chooser.choose_visits(entrance)
            if visit.project in projects
            # A proxy's project also stands for what runs behind it without Overweave.
            or (entrance.project in projects and visit.project not in settings)
            or any(map(visit.site.is_same, watched))
        ]
        if "only" in order:
            only = {Site(*row) for row in order["only"]}
            visits = [visit for visit in visits if any(map(visit.site.is_same, only))]
        return sorted(visits, key=lambda visit: (not visit.is_listed, not visit.has_answered))[:MAX_VISITS]

    def _list_claims(
        self,
        entrances: Sequence[Entrance],
        running: Sequence[Any],
        records: Mapping[str, ProjectRecord],
        settings: Mapping[str, VisitSettings],
    ) -> list[Claim]:
        """Return each route once: those of this host's containers, and the recorded ones of all hosts."""
        if not (proxies := {entrance.proxy for entrance in entrances} - {""}):
            return []
        claims = [
            Claim(get_label(entry, "project"), get_label(entry, "service") or get_name(entry), route)
            for entry in running
            for route in self._reader.read_routes(entry, with_variables=NGINX_PROXY in proxies)
        ]
        claims += list_recorded_claims(entrances, records, settings)
        return [*{(claim.project, *claim.route[:3]): claim for claim in claims}.values()]


def list_recorded_claims(
    entrances: Sequence[Entrance], records: Mapping[str, ProjectRecord], settings: Mapping[str, VisitSettings]
) -> list[Claim]:
    """Return the recorded routes for which this host's proxies are asked.

    Each host may have an nginx-proxy for its own containers. So one is asked about another host's service
    only if the records have the proxy, and none beside that service.
    """
    placements = {name: record["placement"] for name, record in records.items()}
    down = {name for name, placement in placements.items() if placement["is_down"]}
    hosts = {(name, s): own for name, found in placements.items() for s, own in found["services"].items()}
    proxies = {(name, s) for name in settings.keys() - down for s in settings[name]["local_proxies"]}
    proxy_hosts = {host for proxy in proxies for host in hosts.get(proxy, ())}
    has_known_proxy = any((entrance.project, entrance.service) in proxies for entrance in entrances)
    claims = (
        Claim(project, service, Route(*row))
        for project, own in settings.items()
        if project not in down
        for service, rows in own["routes"].items()
        for row in rows
    )
    return [
        claim
        for claim in claims
        if claim.route.proxy != NGINX_PROXY
        or (has_known_proxy and proxy_hosts.isdisjoint(hosts.get(claim[:2], proxy_hosts)))
    ]


def _collect_settings(records: Mapping[str, ProjectRecord], order: VisitOrder) -> dict[str, VisitSettings]:
    """Return the settings of all known projects. One that is down has no listed visits."""
    settings = {name: record["placement"]["visits"] for name, record in records.items()}
    settings.update(order.get("settings", {}))
    for name in (name for name, record in records.items() if record["placement"]["is_down"]):
        settings[name] = settings[name].copy()
        settings[name]["listed"] = []
    return settings


def _list_answered(records: Mapping[str, ProjectRecord], projects: Collection[str]) -> list[Site]:
    return [Site(*row) for name in projects if name in records for row in records[name]["answered"]]


def _iter_attached(entries: Sequence[Any], networks: Collection[str]) -> Iterator[str]:
    """Yield the Compose projects that have a container on one of these networks."""
    for entry in filter(is_of_service, entries):
        if any(name in networks for name in entry["NetworkSettings"]["Networks"] or ()):
            yield get_label(entry, "project")


def count_replicas(record: ProjectRecord) -> int:
    """Return the most containers that a service of a project has, as far as this host knows."""
    local = {name: last.get("replicas", 1) for name, last in record["started"].items()}
    services = record["placement"]["services"].items()
    return max((len(hosts) * local.get(name, 1) for name, hosts in services), default=1)


def make_visits(visits: Sequence[Visit], *, is_patient: bool, replicas: Mapping[str, int]) -> list[Visit]:
    """Return the visits with their answers. They are made side by side, and often enough to reach the
    ``replicas`` of their projects."""
    repeater = VisitRepeater()

    def make(visit: Visit) -> Visit:
        is_expected = is_patient or visit.is_listed or visit.has_answered
        made = make_visit(visit, VISIT_SECONDS if is_expected else QUICK_SECONDS)
        if is_expected and made.may_be_limited:
            made = repeater.repeat_elsewhere(made)
        if made.is_passed and not made.is_misdirected and replicas.get(made.project, 1) > 1:
            made = repeater.sample_replicas(made, replicas[made.project])
        return made

    return map_side_by_side(make, visits, MAX_THREADS)
