"""`overweave prove-services --service` and `--all`: call the users' services from every host, and change
none."""

from __future__ import annotations

import difflib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from overweave.agent.model.docker_insides import DEFAULT_BRIDGE, GATEWAY_BRIDGE
from overweave.checks.gather import gather_facts
from overweave.checks.probing.service_tasks import PlacedService, find_tasks
from overweave.checks.probing.syn_probes import send_probes
from overweave.checks.probing.syn_verdicts import (
    NOT_LISTENING,
    NotChecked,
    format_sorted_names,
    is_failed_verdict,
)
from overweave.checks.probing.verdict import Verdict
from overweave.core.errors import Refused, UsageError
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.protocols import call_ignoring_404
from overweave.fleet.session import Session
from overweave.remote.facts.swarm import services
from overweave.remote.facts.swarm.services import ServicePort, SwarmService

from . import causes, clients, large_response, paths
from .causes import PublishedHostPort
from .clients import ClientNamespaces
from .large_response import HttpPage
from .matrix import LARGE_ANSWER, NEEDS_IPVS, PathResult, UserServiceResult, UserServicesProof
from .site import SwarmSite, build_swarm_site

PROBES_PER_TASK = (2, 12)
"""SYN probes to a balancer for each task, in the first and the second try. With IPVS, real clients
take some of the turns away, and nftables picks at random."""
GOSSIP_SECONDS = 1.0
"""Before the second try: a host that has just joined a network is still learning its names."""


def prove_user_services(
    session: Session, names: Sequence[str], page: HttpPage | None = None
) -> UserServicesProof:
    """Test from every host that the named swarm services are reachable; all services if ``names`` is empty.
    ``page`` is also fetched through the routing mesh.

    Raises `UsageError` for an unknown service or port, and `Refused` without a swarm or without services.
    """
    site = build_swarm_site(gather_facts(session))
    started = session.clock.monotonic()
    engine = session.hosts[site.manager].engine
    chosen = {
        id_: services.inspect_service(engine, id_)
        for id_ in resolve_service_ids(names, services.list_service_ids(engine))
    }
    if page and not any(_find_mesh_port(service, page) for service in chosen.values()):
        raise UsageError(
            f"--get: none of these services publishes TCP {page.port} through the routing mesh",
            hint=f"`docker service ls` on {site.manager} shows the ports",
        )
    # Services with the same networks share their clients, which end after some minutes.
    groups = group_by_key(
        (frozenset(s.networks.items() if s.running else ()), id_) for id_, s in chosen.items()
    )
    proven = {}
    for networks, ids in groups.items():
        with clients.provide_clients(session, site, dict(networks)) as namespaces:
            for id_ in ids:
                proven[id_] = _prove_service(session, site, id_, chosen[id_].name, namespaces)
    results = (
        _add_large_page_check(session, site, proven[id_], page) if page else proven[id_] for id_ in chosen
    )
    proof = _add_failure_causes(session, site, UserServicesProof(session.fleet.names, tuple(results)))
    return replace(proof, seconds=session.clock.monotonic() - started)


def resolve_service_ids(names: Sequence[str], id_by_name: Mapping[str, str]) -> list[str]:
    """Return the ids of the named services, or of all if none is named. Raises `UsageError` for an unknown
    name, and `Refused` if the swarm has no services."""
    if not id_by_name:
        raise Refused(
            "the swarm has no services", hint="`overweave prove-services` alone starts two of its own"
        )
    for name in names:
        if name not in id_by_name:
            suggestions = difflib.get_close_matches(name, id_by_name, cutoff=0.5)
            raise UsageError(
                f"there is no service '{to_safe_line(name, 60)}'",
                hint=f"did you mean {' or '.join(suggestions)}?"
                if suggestions
                else f"there are {format_sorted_names(id_by_name)}",
            )
    return [id_by_name[name] for name in names or sorted(id_by_name)]


def _prove_service(
    session: Session, site: SwarmSite, service_id: str, name: str, namespaces: ClientNamespaces
) -> UserServiceResult:
    """Test one service's DNS names, addresses and published ports from every host, trying again once after a
    failure."""
    session.progress("", f"calling {name} from every host")
    for probes_per_task in PROBES_PER_TASK:
        if probes_per_task != PROBES_PER_TASK[0]:
            session.clock.pause(GOSSIP_SECONDS)
        # Read for each try: tasks come and go.
        service = call_ignoring_404(services.inspect_service, session.hosts[site.manager].engine, service_id)
        if service is None:
            return UserServiceResult(
                PlacedService(SwarmService(name)), (), (NotChecked(detail="it was removed meanwhile"),)
            )
        placed = find_tasks(session, service, site.nodes)
        planned = paths.plan_paths(placed, site, namespaces)
        responses = send_probes(
            session,
            paths.build_probe_requests(planned, probes_per_task * len(service.running)),
            placed.tasks_by_netns,
        )
        results = tuple(paths.judge_path(path, placed, responses) for path in planned)
        if not any(path.red for path in results):
            break
    return UserServiceResult(
        placed,
        results,
        tuple(_list_service_problems(site, placed.service, responses.watched, has_paths=bool(results))),
    )


def _list_service_problems(
    site: SwarmSite, service: SwarmService, watched: Collection[str], *, has_paths: bool
) -> Iterator[Verdict]:
    """Yield verdicts on the service as a whole, such as tasks that don't run or could not be tested.

    ``watched`` names the tasks whose packets were observed; ``has_paths`` says whether there was any address
    or port to test.
    """
    inspect_hint = f"see `docker service ps --no-trunc {service.name}` on {site.manager}"
    wanted_tasks = max(service.replicas, len(service.tasks))
    if len(service.running) < wanted_tasks:
        why = (
            format_sorted_names(task.waits for task in service.tasks if task.waits) or "the others have ended"
        )
        yield Verdict(False, f"{len(service.running)} of {wanted_tasks} tasks run: {why}; {inspect_hint}")
    elif not wanted_tasks:
        yield NotChecked(detail="it has no task that runs")
    elif not has_paths:
        yield NotChecked(detail="it is on no overlay network, and publishes no port")
    nodes = site.facts.nodes
    unseen = [task for task in service.running if task.name not in watched and has_paths]
    if foreign_nodes := format_sorted_names(
        nodes[t.node].name for t in unseen if t.node in nodes and t.node not in site.nodes
    ):
        yield NotChecked(
            detail=f"tasks run on {foreign_nodes}, outside these hosts: add them to the inventory or -H"
        )
    if unwatched_tasks := format_sorted_names(
        t.name for t in unseen if t.node in site.nodes or t.node not in nodes
    ):
        yield NotChecked(
            detail=f"{unwatched_tasks} could not be watched: it has ended, or its host lacks Python; "
            f"{inspect_hint}"
        )


def _find_mesh_port(service: SwarmService, page: HttpPage) -> ServicePort | None:
    """Return the service's routing mesh TCP port with the page's port number, or None."""
    return next(
        (p for p in service.ports if p.mesh and (p.protocol, p.published) == ("tcp", page.port)), None
    )


def _add_large_page_check(
    session: Session, site: SwarmSite, proven: UserServiceResult, page: HttpPage
) -> UserServiceResult:
    """Fetch ``page`` through the routing mesh from every host to reveal MTU problems, and return the
    service's result with this check added."""
    service = proven.placed.service
    port = _find_mesh_port(service, page)
    if port is None or not service.running:
        return proven
    if any(path.red and path.at == paths.format_port_label(port) for path in proven.ways):
        checks: dict[str, Verdict] = dict.fromkeys(session.hosts, large_response.SKIPPED_MESH_FAILS)
    else:
        times = max(Counter(task.node for task in service.running).values()) + 1
        checks = large_response.fetch_from_all_hosts(session, site, tuple(site.nodes.values()), page, times)
    by_host = {h: checks.get(h) or NotChecked(detail="; ".join(site.closed[h])) for h in session.hosts}
    return replace(proven, ways=(*proven.ways, PathResult(LARGE_ANSWER, f"{page.port}{page.path}", by_host)))


def _add_failure_causes(session: Session, site: SwarmSite, proof: UserServicesProof) -> UserServicesProof:
    """Return the test results with likely causes of their failures added: firewall rules, missing IPVS or a
    wrong MTU."""
    failed_paths = [
        (result.placed.service, path) for result in proof.services for path in result.ways if path.red
    ]
    if not failed_paths:
        return proof
    ports = {
        host: [port for service, path in failed_paths for port in _list_published_ports(service, path, node)]
        for node, host in site.nodes.items()
    }
    no_ipvs_hosts = (
        causes.find_hosts_without_ipvs(session, site)
        if any(path.kind in NEEDS_IPVS for _, path in failed_paths)
        else ()
    )
    hints = list(causes.describe_blocking_rules(session, site, ports, no_ipvs_hosts))
    if any(
        large_response.STALLED_DETAIL in result.detail
        for result in proof.verdicts
        if is_failed_verdict(result)
    ):
        hints.append(causes.MESH_MTU_HINT)
    unexplained = [
        (service, path) for service, path in failed_paths if not (no_ipvs_hosts and path.kind in NEEDS_IPVS)
    ]
    hints = hints or list(dict.fromkeys(_suggest_next_step(service, path) for service, path in unexplained))
    return replace(
        proof,
        causes=(*([causes.format_no_ipvs_hint(no_ipvs_hosts)] if no_ipvs_hosts else []), *hints),
        without_ipvs=no_ipvs_hosts,
    )


def _list_published_ports(service: SwarmService, path: PathResult, node: str) -> Iterator[PublishedHostPort]:
    """Yield the host ports on ``node`` that the tested ``path`` to the service uses."""
    on_overlay = service.networks or any(port.mesh for port in service.ports)
    for port in (port for port in service.ports if paths.format_port_label(port) == path.at):
        if port.mesh:
            yield PublishedHostPort(port.published)
            continue
        for task in service.running:
            if task.node == node and (bound := paths.find_task_port(task, port)):
                yield PublishedHostPort(
                    bound.published, bound.target, GATEWAY_BRIDGE if on_overlay else DEFAULT_BRIDGE
                )


def _suggest_next_step(service: SwarmService, path: PathResult) -> str:
    """Return troubleshooting advice for a failed service test whose cause was not found."""
    if path.at in service.networks.values():
        return (
            f"`overweave trace CONTAINER {service.name}` shows where it breaks, for a container on a red host"
        )
    if any(NOT_LISTENING in verdict.detail for verdict in path.checks.values()):
        fix = "let its program listen there at 0.0.0.0, or publish its port"
        return f"{service.name} publishes {path.at}: {fix}"
    return (
        f"no rule on the hosts was found to drop {path.at}: open the port in firewalls between the hosts, "
        "and run `overweave doctor` to check the swarm"
    )
