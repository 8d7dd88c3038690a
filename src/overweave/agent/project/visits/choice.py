"""Chooses the visits that a host makes. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from overweave.agent.model.placement import VisitSettings, make_empty_settings
from overweave.agent.model.programs import TRAEFIK
from overweave.agent.model.visits import ListedVisit, Route, Site, Visit

from .entrances import ALL_ADDRESSES, Binding, Entrance
from .protocols import choose_scheme

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

NO_ROUTE_TEXT = "404 page not found"
"""The body with which Traefik answers for a route that it lacks."""
TRAEFIK_API_PORT = 8080


class Claim(NamedTuple):
    """A route, and the service that asks for it."""

    project: str
    service: str
    route: Route


class VisitChooser(NamedTuple):
    """What a host knows of all projects: the ``settings`` of each, their routes, and the sites that have
    ``answered``."""

    settings: Mapping[str, VisitSettings]
    claims: Sequence[Claim] = ()
    answered: Sequence[Site] = ()

    def choose_visits(self, entrance: Entrance) -> list[Visit]:
        """Return the visits to one container, for whichever project they are."""
        own = [] if self._get_settings(entrance.project)["is_off"] else [*self._iter_own_visits(entrance)]
        listed = [*self._iter_listed_visits(entrance)]
        routed = [*self._iter_routed_visits(entrance, own)]
        named = [visit for visit in (*listed, *routed) if visit.name]
        kept = filter(None, (_give_name(visit, named) for visit in own))
        return [*listed, *map(self._add_memory, kept), *routed]

    def _get_settings(self, project: str) -> VisitSettings:
        return self.settings.get(project) or make_empty_settings()

    def _add_memory(self, visit: Visit) -> Visit:
        return visit._replace(has_answered=any(map(visit.site.is_same, self.answered)))

    def _iter_own_visits(self, entrance: Entrance) -> Iterator[Visit]:
        declared = self._get_settings(entrance.project)["protocols"].get(entrance.service, {})
        bindings = entrance.bindings
        if entrance.is_in_host_network:
            # Nothing else says which of the host's ports are the container's.
            ports = sorted({*entrance.checked, *map(int, declared)})
            bindings = [Binding(ALL_ADDRESSES, port, port) for port in ports]
        # A release that maps a site's port to a wrong one must not end its visits.
        former = {site.port: site.scheme for site in self.answered if site[:2] == entrance[:2]}
        for binding in bindings:
            known = entrance.checked.get(binding.inner_port) or former.get(binding.port, "")
            protocol = declared.get(str(binding.inner_port), "")
            if scheme := choose_scheme(binding.port, binding.inner_port, protocol, known):
                yield _address_visit(entrance, binding, scheme)

    def _iter_routed_visits(self, entrance: Entrance, own: Sequence[Visit]) -> Iterator[Visit]:
        ports = [v for v in own if (v.proxy, v.inner_port) != (TRAEFIK, TRAEFIK_API_PORT)] or own
        text = NO_ROUTE_TEXT if entrance.proxy == TRAEFIK else ""
        for project, service, route in self.claims:
            if route.proxy != entrance.proxy or self._get_settings(project)["is_off"]:
                continue
            is_near = entrance.is_in_host_network or {*entrance.networks}.intersection(route.networks)
            for port in ports:
                visit = port._replace(project=project, service=service, name=route.name, path=route.path)
                visit = self._add_memory(visit._replace(text=text))
                if is_near or visit.has_answered:
                    yield visit

    def _iter_listed_visits(self, entrance: Entrance) -> Iterator[Visit]:
        for project, settings in self.settings.items():
            for listed in (ListedVisit(*row) for row in settings["listed"]):
                for binding in _find_bindings(listed, entrance):
                    yield _address_visit(entrance, binding, listed.scheme)._replace(
                        project=project,
                        service=self._find_service(project, listed, entrance),
                        name=listed.name,
                        path=listed.path,
                        is_listed=True,
                        statuses=tuple(listed.statuses),
                        text=listed.text,
                    )

    def _find_service(self, project: str, listed: ListedVisit, entrance: Entrance) -> str:
        """Return the project's service that answers a listed visit; "" if that is unknown."""
        routes = [
            (len(route.path), service)
            for owner, service, route in self.claims
            if (owner, route.proxy) == (project, entrance.proxy)
            and route.name in ("", listed.name)
            and listed.path.startswith(route.path)
        ]
        return max(routes, default=(0, entrance.service if entrance.project == project else ""))[1]


def _give_name(visit: Visit, named: Sequence[Visit]) -> Visit | None:
    """Return the visit of a port's front page under a name by which visitors call its container, if one is
    known; None if the ``named`` visits make it needless. A server may report or drop a call without one."""
    beside = [other for other in named if other.port == visit.port]
    if visit.proxy:
        return None if beside else visit
    if any(other.path == visit.path for other in beside):
        return None
    return visit._replace(name=(beside or named or [visit])[0].name)


def _address_visit(entrance: Entrance, binding: Binding, scheme: str) -> Visit:
    return Visit(*entrance[:4], *binding, scheme, proxy=entrance.proxy, namespace=entrance.namespace)


def _find_bindings(listed: ListedVisit, entrance: Entrance) -> list[Binding]:
    """Return those of a container's ports that a listed visit means."""
    if listed.project not in ("", entrance.project) or listed.service not in ("", entrance.service):
        return []
    if entrance.is_in_host_network:
        return [Binding(ALL_ADDRESSES, listed.port, listed.port)] if listed.service else []
    if listed.networks and not {*listed.networks}.intersection(entrance.networks):
        return []
    return [binding for binding in entrance.bindings if binding.port == listed.port]
