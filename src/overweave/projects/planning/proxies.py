"""Chooses the services that get the fleet socket, and foresees the problems of proxies. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL, name_first_replica
from overweave.agent.model.shared_containers import API_SOCKET
from overweave.checks.doctor.proxies import Located, find_proxy_problems, list_running
from overweave.core.errors import Refused, UsageError
from overweave.core.findings import Finding, Severity
from overweave.core.model import Fleet, Monitor
from overweave.projects.reading.model import Bundle
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.fleet import FleetFacts


def give_fleet_socket(bundle: Bundle, recorded: Iterable[str]) -> Bundle:
    """Return the project with the socket for the services that the user names, or else for those that have
    it."""
    kept = (
        bundle.services.keys() & recorded
        if bundle.fleet_socket is None
        else {*bundle.fleet_socket} - {*bundle.inactive}
    )
    names = [] if bundle.socket_option == [] else sorted(kept.union(bundle.socket_option or ()))
    services = dict(bundle.services)
    for name in names:
        if name not in services:
            raise UsageError(
                f"`fleet_socket:` names {name}, which is no service of {bundle.name}",
                hint="correct the inventory",
            )
        if services[name].is_in_host_network:
            raise Refused(
                f"service {name} is in its host's network, and the fleet socket would show it no other "
                "host's containers",
                hint="put it on their network, and publish its ports",
            )
        if any(mount.path in ("/run", "/var/run") for mount in services[name].mounts.values()):
            raise Refused(
                f"service {name} mounts the folder that has Docker's socket",
                hint="mount only /var/run/docker.sock",
            )
        services[name] = replace(services[name], settings=f"{services[name].settings} with the fleet socket")
    return replace(bundle, services=services, fleet_socket=tuple(names))


def require_fleet_socket(fleet: Fleet) -> Fleet:
    """Return the fleet with the socket, and with the monitors that feed it."""
    monitor = fleet.monitor or Monitor()
    if not monitor.on or monitor.fleet_socket is False:
        raise UsageError(
            "a service needs the fleet socket, and the monitor or its socket is turned off",
            hint="leave that setting out",
        )
    return replace(fleet, monitor=replace(monitor, fleet_socket=True))


def foresee_containers(bundle: Bundle, places: Mapping[str, Sequence[str]]) -> list[Located]:
    """Return a container for each service and host, as far as proxies care."""
    found = []
    for name, service in bundle.services.items():
        socket = API_SOCKET if name in (bundle.fleet_socket or ()) else next(iter(service.socket_targets), "")
        labels = {**service.labels, PROJECT_LABEL: bundle.name, SERVICE_LABEL: name}
        container = Container(
            name_first_replica(bundle.name, name),
            service.image,
            True,
            labels,
            service.networks,
            socket=socket,
        )
        found += [(host, container) for host in places[name]]
    return found


def check_planned_proxies(facts: FleetFacts, planned: Sequence[Located]) -> list[Finding]:
    """Return the warnings that will apply once the planned containers have replaced those of their
    services."""
    replaced = {(c.labels[PROJECT_LABEL], c.labels[SERVICE_LABEL]) for _, c in planned}
    running = (
        (host, c, (c.labels.get(PROJECT_LABEL), c.labels.get(SERVICE_LABEL)))
        for host, c in list_running(facts)
    )
    others = [(host, container) for host, container, service in running if service not in replaced]
    return [
        replace(finding, severity=Severity.WARNING) for finding in find_proxy_problems([*others, *planned])
    ]
