"""Notes what a service offers before it stops, and tells when its successor offers that again.

These requests take no lock: the tool sends them while another one replaces the service.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from overweave.agent.model.holds import (
    ANSWERS,
    BROKEN,
    CRASHED,
    DECLINES,
    LISTENS,
    LOADING,
    OTHER_PORTS,
    SOME_PORTS,
    STARTING,
    UNANSWERED,
    UNCHECKED,
    Look,
    Server,
)
from overweave.agent.model.pins import list_endpoints
from overweave.agent.model.visits import DECLINING_STATUS, DEFAULT_PORTS, STEADY_STATUS, Route, Site, Visit
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label
from overweave.agent.project.base.threads import map_side_by_side
from overweave.agent.project.containers.ports import list_served_addresses, list_served_ports
from overweave.agent.project.containers.processes import is_loading, may_load
from overweave.agent.project.readiness.health_checks import HealthCheck, read_health
from overweave.agent.project.visits.entrances import ALL_ADDRESSES
from overweave.agent.project.visits.protocols import choose_scheme, find_checked_ports
from overweave.agent.project.visits.repeats import choose_caller
from overweave.agent.project.visits.request import make_visit
from overweave.agent.runtime.engine import EngineError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

FIRST_EPHEMERAL_PORT = 32768
"""From here on, the kernel chooses. A successor would listen at another."""
VISIT_SECONDS = 5.0


def inspect_running(project: HostProject, services: Collection[str]) -> dict[str, list[Any]]:
    """Return the details of each service's containers that run, or that Docker is about to start again."""
    found: dict[str, list[Any]] = {name: [] for name in services}
    for entry in (e for e in project.list_entries(services) if e["State"] in ("running", "restarting")):
        # It may be in the middle of its removal.
        with contextlib.suppress(EngineError):
            if container := project.engine.get(f"/containers/{entry['Id']}/json"):
                found[get_label(entry, "service")].append(container)
    return found


def describe_servers(project: HostProject, services: Sequence[str]) -> list[Server]:
    """Return what each of the services offers now."""
    running = inspect_running(project, services)
    return map_side_by_side(lambda name: _describe_server(project, name, running[name]), services)


def _describe_server(project: HostProject, service: str, containers: Sequence[Any]) -> Server:
    # One without an address shares the network of its host or of another container, and their ports.
    containers = [c for c in containers if any(own.get("IPAddress") for own in list_endpoints(c).values())]
    bound = {pair for container in containers for pair in list_served_addresses(container)}
    declared = {port for c in containers for port in _list_tcp_ports(c["Config"].get("ExposedPorts") or ())}
    ports = {port for _, port in bound if port < FIRST_EPHEMERAL_PORT or port in declared}
    bindings = [found for container in containers for found in _iter_bindings(container) if found[2] in ports]
    server = Server(
        starts={container["Id"]: container["State"]["StartedAt"] for container in containers},
        ports=sorted(ports),
        main_ports=sorted(ports & declared or ports),
        published=[found[:2] for found in bindings],
        addresses={},
        names={},
        visit=(),
        may_load=any(map(may_load, containers)),
    )
    # A successor that binds the address of its own name could get that of the name's keeper.
    takes_any_address = any(address in (ALL_ADDRESSES, "::") for address, _ in bound)
    for container in containers:
        for network, endpoint in list_endpoints(container).items():
            own = filter(None, (endpoint.get("IPAddress"), endpoint.get("GlobalIPv6Address")))
            server["addresses"].setdefault(network, []).extend(own)
            aliases = (name for key in ("Aliases", "DNSNames") for name in endpoint.get(key) or ())
            names = {container["Name"].lstrip("/"), *aliases} - {container["Id"][:12]}
            if takes_any_address:
                server["names"][network] = sorted({*server["names"].get(network, ()), *names})
    outer_ports = {inner: port for _, port, inner in bindings}
    if containers and (visit := _choose_visit(project, service, containers[0], server, outer_ports)):
        made = _visit_container(visit, containers[0])
        server["visit"] = made if made.is_answered and not made.is_misdirected else ()
    return server


def _list_tcp_ports(keys: Collection[str]) -> list[int]:
    """Return the numbers among the engine's names of ports, such as 80/tcp."""
    parts = (key.partition("/") for key in keys)
    return [int(number) for number, _, protocol in parts if number.isdigit() and protocol in ("", "tcp")]


def _iter_bindings(container: Any) -> Iterator[tuple[str, int, int]]:
    """Yield the host's address and port, and the container's port, of each published TCP port."""
    for key, bindings in (container["NetworkSettings"].get("Ports") or {}).items():
        for inner in _list_tcp_ports([key]):
            yield from ((b["HostIp"], int(b["HostPort"]), inner) for b in bindings or () if b.get("HostIp"))


def _choose_visit(
    project: HostProject, service: str, container: Any, server: Server, outer_ports: Mapping[int, int]
) -> Visit | None:
    """Return the visit of a server's front page, if one of its ports is known to speak HTTP."""
    settings, config = project.record["placement"]["visits"], container["Config"]
    sites = [site for site in (Site(*row) for row in project.record["answered"]) if site[0] == project.name]
    variables = dict(word.partition("=")[::2] for word in config.get("Env") or ())
    known = {site.inner_port: site.scheme for site in sites if site.service == service}
    known.update(find_checked_ports((config.get("Healthcheck") or {}).get("Test") or (), variables))
    # A server may report or drop a call without one of its names.
    names = [*(Route(*row).name for row in settings["routes"].get(service, ())), *(s.name for s in sites)]
    name = next(filter(None, names), "")
    for inner in () if settings["is_off"] else server["main_ports"]:
        declared, outer = settings["protocols"].get(service, {}).get(str(inner), ""), outer_ports.get(inner)
        if scheme := choose_scheme(outer or 0, inner, declared, known.get(inner, "")):
            port = outer or DEFAULT_PORTS[scheme]
            return Visit(project.name, service, "", "", ALL_ADDRESSES, port, inner, scheme, name)
    return None


def _visit_container(visit: Visit, container: Any) -> Visit:
    """Make a visit from within a container, where no hold is in its way."""
    namespace = f"/proc/{container['State']['Pid']}/ns/net"
    return make_visit(visit._replace(namespace=namespace, caller=choose_caller()), VISIT_SECONDS)


def examine_servers(project: HostProject, servers: Sequence[tuple[str, Server]]) -> list[Look]:
    """Return how far each service is from what it has offered. Containers that still have the ``starts`` of
    their `Server` are yet to stop, and don't count."""

    running = inspect_running(project, [name for name, _ in servers])

    def examine_server(pair: tuple[str, Server]) -> Look:
        name, server = pair
        new = [c for c in running[name] if server["starts"].get(c["Id"]) != c["State"]["StartedAt"]]
        # Callers may get to any of them.
        looks = [Look(_examine_container(server, container), container["Id"]) for container in new]
        return min(looks, key=lambda look: look.state == ANSWERS, default=Look())

    return map_side_by_side(examine_server, servers)


def _examine_container(server: Server, container: Any) -> str:
    ports, main_ports = list_served_ports(container), {*server["main_ports"]}
    if ports.isdisjoint(main_ports):
        if container["RestartCount"] or container["State"]["Status"] != "running":
            return CRASHED
        is_elsewhere = any(port < FIRST_EPHEMERAL_PORT for port in ports.difference(server["ports"]))
        return OTHER_PORTS if is_elsewhere else STARTING
    if not main_ports <= ports:
        return SOME_PORTS
    if server["visit"]:
        made = _visit_container(Visit.decode(server["visit"]), container)
        failures = {STEADY_STATUS: BROKEN, DECLINING_STATUS: DECLINES}
        return ANSWERS if made.is_answered else failures.get(made.answer.status, UNANSWERED)
    state = _examine_health(container)
    # After the health check, which takes longer than the moment between listening and loading.
    return LOADING if server["may_load"] and is_loading(container) else state


def _examine_health(container: Any) -> str:
    if not (health := read_health(container)):
        return LISTENS
    return ANSWERS if health == "healthy" or HealthCheck(container).run_if_due() else UNCHECKED
