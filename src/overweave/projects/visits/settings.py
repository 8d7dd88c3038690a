"""Decides what the hosts record about a project's visits. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from overweave.agent.model.placement import VisitSettings
from overweave.agent.model.programs import NGINX_PROXY
from overweave.agent.model.visits import ListedVisit
from overweave.agent.project.visits.routes import list_routes
from overweave.agent.runtime.proxies import recognize_program
from overweave.core.compose import WantedVisits
from overweave.core.errors import Refused
from overweave.inventory.compose.normalize import index_settings
from overweave.projects.reading.model import Bundle, Service
from overweave.projects.survey.facts import States, find_placement


def make_visit_settings(
    bundle: Bundle, states: States, placed: Collection[str], wanted: WantedVisits | None
) -> VisitSettings:
    """Return the settings for the ``placed`` services. Those that the bundle lacks keep theirs, and so does
    the project if the inventory has nothing ``wanted``. Raises `Refused`."""
    last = find_placement(states)["visits"]
    protocols = last["protocols"] | {name: dict(s.protocols) for name, s in bundle.services.items()}
    routes = last["routes"] | {
        name: _to_rows(list_routes(service.labels, _read_variables(service), service.networks))
        for name, service in bundle.services.items()
    }
    proxies = {*last["local_proxies"]} - bundle.services.keys()
    proxies |= {
        n for n, s in bundle.services.items() if recognize_program(s.image, s.labels, among=[NGINX_PROXY])
    }
    settings = VisitSettings(
        is_off=last["is_off"],
        listed=last["listed"],
        protocols={name: found for name, found in protocols.items() if found and name in placed},
        routes={name: found for name, found in routes.items() if found and name in placed},
        local_proxies=sorted(proxies.intersection(placed)),
    )
    if not wanted:
        return settings
    listed = (_address_visit(visit, bundle, states) for visit in wanted.listed)
    return settings | {"is_off": wanted.is_off, "listed": _to_rows(listed)}


def _read_variables(service: Service) -> dict[str, str]:
    """Return the variables that a service's own definitions give a value."""
    written = (index_settings(found.body.get("environment")) for found in service.body["definitions"])
    return {name: str(value) for own in written for name, value in own.items() if value is not None}


def _to_rows(values: Iterable[Sequence[Any]]) -> list[list[Any]]:
    """Return named tuples as they come back from a record."""
    return [[list(field) if isinstance(field, tuple) else field for field in value] for value in values]


def _address_visit(visit: ListedVisit, bundle: Bundle, states: States) -> ListedVisit:
    """Return a listed visit with what is known of the service that publishes its port. Raises `Refused`."""
    if visit.project:
        return visit
    if visit.service and visit.service not in (*bundle.services, *bundle.inactive):
        raise Refused(
            f"the visit of {visit.url} names {visit.service}, which is no service of {bundle.name}",
            hint="correct `visits:` in the inventory; a service of another project is PROJECT/SERVICE",
        )
    fixed = (ports for service in bundle.services.values() for ports in service.ports)
    is_own = any(ports.first <= visit.port <= ports.last and ports.protocol == "tcp" for ports in fixed)
    if visit.service or is_own or visit.port in _iter_published(states, bundle.services):
        return visit._replace(project=bundle.name)
    if bundle.unselected:
        return _find_recorded(visit, find_placement(states)["visits"]) or visit
    if not bundle.summary.external:
        raise Refused(
            f"the inventory lists a visit of {visit.url}, and {bundle.name} publishes no port {visit.port}",
            hint="write the published port into the URL, or name who has that port with `service:`",
        )
    return visit._replace(networks=sorted(bundle.summary.external))


def _iter_published(states: States, without: Collection[str] = ()) -> Iterator[int]:
    """Yield the TCP ports that a project's containers publish."""
    containers = (c for state in states.values() for c in state.containers if c.service not in without)
    mappings = (mapping for container in containers for mapping in container.ports.split(", "))
    return (int(mapping.partition("->")[0]) for mapping in mappings if mapping.endswith("/tcp"))


def _find_recorded(visit: ListedVisit, last: VisitSettings) -> ListedVisit | None:
    """Return a visit with the publisher that is recorded for its port, if there is one."""
    recorded = (ListedVisit(*row) for row in last["listed"])
    same = next((other for other in recorded if other.port == visit.port and not other.service), None)
    return same and visit._replace(project=same.project, networks=same.networks)


def apply_inventory(project: str, states: States, wanted: WantedVisits) -> VisitSettings:
    """Return a project's recorded settings with what the inventory says now, for a task that does not read
    the project's files."""
    last = find_placement(states)["visits"]

    def address_visit(visit: ListedVisit) -> ListedVisit:
        if visit.project:
            return visit
        if visit.service or visit.port in _iter_published(states):
            return visit._replace(project=project)
        return _find_recorded(visit, last) or visit

    listed = _to_rows(map(address_visit, wanted.listed))
    return last | {"is_off": wanted.is_off, "listed": listed}


def merge_for_start(last: VisitSettings, planned: VisitSettings) -> VisitSettings:
    """Return the settings for the visits before a change. Its files are all that is known of a project that
    Compose or an earlier Overweave has started."""
    protocols: Mapping[str, dict[str, str]] = last["protocols"] | planned["protocols"]
    return planned | {
        "protocols": {name: last["protocols"].get(name, {}) | ports for name, ports in protocols.items()},
        "routes": planned["routes"] | last["routes"],
    }
