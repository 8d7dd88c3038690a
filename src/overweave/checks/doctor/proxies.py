"""The traps of proxies that read container labels. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from shlex import quote

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.labels import SWARM_TASK_LABEL
from overweave.agent.model.programs import LABEL_PREFIXES, TRAEFIK
from overweave.agent.model.shared_containers import API_SOCKET, identify_service, is_started_by_up
from overweave.agent.runtime.proxies import recognize_program
from overweave.core.findings import Finding, error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.live import Live
from overweave.remote.steps import abbreviate_names

GO_BETWEEN = re.compile(r"sock|docker[-_]?proxy|socat", re.IGNORECASE)
ROUTER_RULE = re.compile(r"traefik\.((?:http|tcp)\.routers\.[^.]+)\.rule", re.IGNORECASE)
Located = tuple[str, Container]


def list_running(facts: FleetFacts) -> list[Located]:
    return [(host, c) for host, engine in facts.engines.items() for c in engine.containers if c.running]


def check_proxies(live: Live, places: Places) -> Iterator[Fault]:
    yield from map(Fault, find_proxy_problems(list_running(live.facts)))


def find_proxy_problems(containers: Sequence[Located]) -> Iterator[Finding]:
    """Report proxies that can't see the containers with their labels, and routers with several rules."""
    for program, readers in find_socket_readers(containers).items():
        proxies = list({_describe(reader): reader for reader in readers}.values())
        labelled = [
            (host, c)
            for host, c in containers
            if any(key.startswith(LABEL_PREFIXES[program]) for key in c.labels)
            and c.labels.get(f"{program}.enable") != "false"
            and SWARM_TASK_LABEL not in c.labels
        ]
        views = [(proxy, [other for other in labelled if _can_see(proxy, other)]) for proxy in proxies]
        served = {_describe(other) for _, seen in views for other in seen}
        for (host, proxy), seen in views:
            missed = [_describe(other) for other in labelled if _describe(other) not in served]
            if missed and proxy.socket != API_SOCKET:
                yield _warn_of_local_socket(host, proxy, missed)
            yield from _find_router_conflicts(host, proxy, seen if program == TRAEFIK else ())


def find_socket_readers(containers: Sequence[Located]) -> dict[str, list[Located]]:
    """Return the containers that read a socket for each program that goes by labels."""
    return group_by_key(
        (program, reader)
        for host, c in containers
        if (program := recognize_program(c.image, c.labels))
        and (reader := _find_socket_reader((host, c), containers))
    )


def find_shortsighted_proxies(containers: Sequence[Located], shared: Collection[str]) -> Iterator[Finding]:
    """Report the proxies that have Docker's own socket, and wait on a ``shared`` network for projects that
    may come to any host."""
    for host, proxy in {c.name: (host, c) for host, c in containers}.values():
        is_proxy = recognize_program(proxy.image, proxy.labels) and {*proxy.networks} & {*shared}
        if is_proxy and proxy.socket not in ("", API_SOCKET):
            yield _warn_of_local_socket(host, proxy, ["containers on other hosts"])


def _find_socket_reader(proxy: Located, containers: Sequence[Located]) -> Located | None:
    """Return the container that reads a socket for a proxy: itself, or a go-between on one of its
    networks."""
    if proxy[1].socket:
        return proxy
    neighbours = (
        (host, c)
        for host, c in containers
        if c.socket and {*c.networks} & {*proxy[1].networks} and GO_BETWEEN.search(f"{c.name} {c.image}")
    )
    return next(neighbours, None)


def _describe(located: Located) -> str:
    return to_safe_line(f"{located[1].name} on {located[0]}")


def _can_see(proxy: Located, other: Located) -> bool:
    if proxy[1].socket != API_SOCKET:
        return proxy[0] == other[0]
    shared = {*proxy[1].networks} & {*other[1].networks}
    return bool(shared if proxy[0] == other[0] else shared - {"bridge", "host"})


def _warn_of_local_socket(host: str, proxy: Container, missed: list[str]) -> Finding:
    project, service = (to_safe_line(proxy.labels.get(key, "")) for key in (PROJECT_LABEL, SERVICE_LABEL))
    finding = warning(
        "proxy.socket",
        f"{to_safe_line(proxy.name)} has Docker's own socket, and does not see the labels of "
        f"{abbreviate_names(missed)}",
        matters="a proxy answers 404 for them",
        fix=f"`overweave up -p {quote(project)} --fleet-socket {quote(service)}`, or "
        f"`fleet_socket: [{service}]` for its project in the inventory"
        if service
        else f"deploy `monitor: {{fleet_socket: true}}`, and mount {API_SOCKET} in place of that socket",
        host=host,
    )
    return replace(finding, containers=(proxy.name,))


def _find_router_conflicts(host: str, proxy: Container, seen: Sequence[Located]) -> Iterator[Finding]:
    claims = group_by_key(
        (match[1], (rule, other))
        for other in seen
        for key, rule in other[1].labels.items()
        if (match := ROUTER_RULE.fullmatch(key))
    )
    for router, rules in claims.items():
        owners = {rule: _describe(other) for rule, other in rules}
        if len(owners) > 1 and not _is_settled_by_socket(proxy, [other for _, (_, other) in rules]):
            yield (error if proxy.socket == API_SOCKET else warning)(
                "proxy.router",
                f"{abbreviate_names(sorted(owners.values()))} have different rules for "
                f"{to_safe_line(router)}",
                matters=f"{to_safe_line(proxy.name)} drops that router, and answers 404 for all of them",
                fix="give each router a name of its own",
                host=host,
            )


def _is_settled_by_socket(proxy: Container, rivals: Sequence[Container]) -> bool:
    """Return whether these are replicas of one service, of which the fleet socket shows only one kind."""
    services = {identify_service(rival.labels) for rival in rivals}
    is_one_service = len(services) == 1 and None not in services
    return proxy.socket == API_SOCKET and is_one_service and any(is_started_by_up(c.labels) for c in rivals)
