"""Foresees which clients the monitors will lead away from a replica that fails. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.addresses import Endpoint
from overweave.agent.model.detours import is_interchangeable, recognize_proxy
from overweave.agent.model.host_health import name_service
from overweave.agent.model.placement import Placement
from overweave.core.compose import ListedDetours
from overweave.core.errors import UsageError
from overweave.core.image_names import parse_image_name
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import find_placement

from .decisions import Decisions

LISTED = "listed"


class Detours(NamedTuple):
    """The ``services`` whose replicas stand in for each other, and why each of the ``clients`` follows."""

    services: Sequence[str]
    clients: Mapping[str, str]


NO_DETOURS = Detours((), {})


def choose_listed_detours(decided: Decisions) -> ListedDetours:
    """Return what the inventory says of detours, or else what it said last. Raises `UsageError`."""
    bundle, given = decided.bundle, decided.intent.detours
    if given is None:
        last = find_placement(decided.states)
        return ListedDetours(tuple(last["detour_clients"]), tuple(last["detour_exceptions"]))
    if unknown := sorted({*given.clients, *given.exceptions} - {*bundle.services, *bundle.inactive}):
        raise UsageError(
            f"`detours:` names {unknown[0]}, which is no service of {bundle.name}",
            hint="correct the inventory",
        )
    return given


def _list_replicated(bundle: Bundle, placement: Placement) -> list[str]:
    """Return the services of these files with several replicas that can stand in for each other."""
    return [
        name
        for name, service in bundle.services.items()
        if len(placement["services"].get(name, ())) * service.replicas > 1
        and service.networks
        and is_interchangeable(placement, name)
    ]


def list_detoured(bundle: Bundle, placement: Placement) -> list[str]:
    """Return the new `Placement.detoured`, given a placement that still has the former."""
    untouched = (name for name in placement["detoured"] if name not in bundle.services)
    return sorted([*_list_replicated(bundle, placement), *placement["services"].keys() & untouched])


def foresee_detours(decided: Decisions, placement: Placement) -> Detours:
    services = _list_replicated(decided.bundle, placement)
    if not (services and decided.around.has_detours):
        return NO_DETOURS
    clients = {name: why for name, why in _iter_clients(decided, placement, services) if why}
    # A service gets no detours to its own replicas.
    return Detours(services, {name: clients[name] for name in sorted(clients) if [name] != services})


def _iter_clients(
    decided: Decisions, placement: Placement, services: Sequence[str]
) -> Iterator[tuple[str, str]]:
    """Yield each client of some services, with the reason for which it gets detours; "" if it gets none."""
    bundle = decided.bundle
    networks = {network for name in services for network in bundle.services[name].networks}
    running = [
        endpoint
        for state in decided.states.values()
        for name, network in state.addresses["networks"].items()
        for endpoint in network["endpoints"]
        if name in networks and endpoint["is_client"]
    ]
    seen: dict[str, str] = {}
    for endpoint in running:
        if endpoint["project"] == bundle.name:
            seen[endpoint["service"]] = seen.get(endpoint["service"]) or endpoint["proxy"]
        elif endpoint["takes_detours"]:
            yield _name_stranger(endpoint), endpoint["proxy"] or LISTED
    for name, service in bundle.services.items():
        if name not in (*seen, *placement["jobs"]) and networks.intersection(service.networks):
            seen[name] = _guess_proxy(bundle, name)
    yield from ((name, why) for name, why in seen.items() if name not in placement["detour_exceptions"])
    yield from ((name, LISTED) for name in placement["detour_clients"])


def _name_stranger(endpoint: Endpoint) -> str:
    return name_service(endpoint["project"], endpoint["service"]) if endpoint["project"] else endpoint["name"]


def _guess_proxy(bundle: Bundle, name: str) -> str:
    """Return on which condition a service that does not run yet gets detours; "" if nothing hints at a proxy.
    Its host will decide."""
    service = bundle.services[name]
    command = service.body.get("entrypoint") or service.body.get("command") or ()
    first = (command.split() if isinstance(command, str) else command)[:1]
    words = (*first, parse_image_name(service.image).repository)
    proxies = (recognize_proxy([str(word).rpartition("/")[2]]) for word in words)
    return next((f"if it runs only {proxy}" for proxy in proxies if proxy), "")
