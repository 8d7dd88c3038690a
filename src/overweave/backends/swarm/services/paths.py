"""The paths to a user's service: what each host has to try, and what the answers prove. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.checks.probing.service_tasks import PlacedService
from overweave.checks.probing.syn_probes import Netns, SynProbe, SynRequest, SynResponse, SynResponses, Target
from overweave.checks.probing.syn_verdicts import NotChecked, combine_verdicts, judge_name, judge_probes
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import list_heavy_check_peers
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.remote.facts.swarm.services import ServicePort, ServiceTask

from .clients import ClientNamespaces
from .large_response import get_next_host
from .matrix import EACH_TASK, HOST_PORT, MESH_PORT, NAME, TASKS_NAME, VIRTUAL_ADDRESS, PathResult
from .site import SwarmSite


@frozen
class ProbeDestination:
    """An address and port of a swarm service to send TCP SYN probes to.

    - ``only``: the one task of the service that must answer; "" if no particular task must.
    - ``every``: whether the destination is a load balancer that must reach all tasks.
    """

    label: str
    target: Target
    only: str = ""
    every: bool = False


@frozen
class ProbeAttempt:
    """One host's test of one way to reach a swarm service, by TCP SYN probes or by a DNS lookup.

    - ``spot``: the network namespace from which the test runs.
    - ``destinations``: where to send the SYN probes.
    - ``name``: the DNS name to resolve; "" for a test by SYN probes.
    - ``expected``: the addresses to which ``name`` must resolve.
    """

    spot: Netns
    destinations: tuple[ProbeDestination, ...] = ()
    name: str = ""
    expected: tuple[str, ...] = ()


@frozen
class PlannedPath:
    """A planned test of one way to reach a swarm service.

    - ``kind``: the way of reaching the service, such as its virtual address or a routing mesh port.
    - ``at``: the network or port to test.
    - ``attempts``: for each host, what it will try, or the reason why it is skipped.
    """

    kind: str
    at: str
    attempts: Mapping[str, ProbeAttempt | str]


def plan_paths(placed: PlacedService, site: SwarmSite, clients: ClientNamespaces) -> list[PlannedPath]:
    """Plan the tests of every path to a service, on each of its networks and at each published port."""
    service, hosts = placed.service, site.facts.fleet.names
    if not service.running:
        return []
    no_clients = dict.fromkeys(hosts, "the service joined this network meanwhile: run it again")
    networks = sorted(filter(service.map_tasks_by_address, service.networks), key=service.format_dns_name)
    return [
        *(
            path
            for id_ in networks
            for path in _plan_network_paths(placed, id_, clients.get(id_, no_clients))
        ),
        *(
            PlannedPath(
                MESH_PORT if port.mesh else HOST_PORT,
                format_port_label(port),
                {host: _plan_port_attempt(placed, site, port, host) for host in hosts},
            )
            for port in service.ports
        ),
    ]


def format_port_label(port: ServicePort) -> str:
    return f"{port.published or 'any'}:{port.target}/{port.protocol}"


def _plan_network_paths(
    placed: PlacedService, network_id: str, clients: Mapping[str, Netns | str]
) -> Iterator[PlannedPath]:
    """Yield the tests of a service on one network: its DNS names, each task's address, and its virtual
    address."""
    service = placed.service

    def make_path(
        kind: str, *destinations: ProbeDestination, name: str = "", expected: tuple[str, ...] = ()
    ) -> PlannedPath:
        """Build a test in which every host probes ``destinations``, or resolves ``name`` to the ``expected``
        addresses."""
        attempts = {
            host: ProbeAttempt(namespace, destinations, name, expected)
            if isinstance(namespace, Netns)
            else namespace
            for host, namespace in clients.items()
        }
        return PlannedPath(kind, service.networks[network_id], attempts)

    tasks, virtual = service.map_tasks_by_address(network_id), service.virtual.get(network_id)
    yield make_path(
        NAME, name=service.format_dns_name(network_id), expected=(virtual,) if virtual else tuple(tasks)
    )
    yield make_path(TASKS_NAME, name=f"tasks.{service.format_dns_name(network_id)}", expected=tuple(tasks))
    yield make_path(
        EACH_TASK,
        *(
            ProbeDestination(placed.format_task_label(task), (address, placed.port), task)
            for address, task in tasks.items()
        ),
    )
    if virtual:
        yield make_path(VIRTUAL_ADDRESS, ProbeDestination(virtual, (virtual, placed.port), every=True))


def _plan_port_attempt(
    placed: PlacedService, site: SwarmSite, port: ServicePort, host: str
) -> ProbeAttempt | str:
    """Return the probes that ``host`` should send to a service's published port, or the reason why it is
    skipped."""
    if port.protocol != "tcp":
        return "only TCP can be tried without sending data to the service: try it with its own client"
    nodes = {name: site.address(name, caller=host) for name in site.nodes.values()}
    if host not in nodes:
        return "; ".join(site.closed[host])
    if port.mesh:
        destinations = [
            ProbeDestination(
                target_host,
                (nodes[target_host], port.published),
                every=target_host == get_next_host(tuple(nodes), host),
            )
            for target_host in (host, *list_heavy_check_peers(tuple(nodes), host))
        ]
    else:
        destinations = [
            ProbeDestination(f"{at}:{bound.published}", (nodes[at], bound.published), task.name)
            for task in placed.service.running
            if (at := site.nodes.get(task.node, "")) and (bound := find_task_port(task, port))
        ]
    return (
        ProbeAttempt(Netns(host), tuple(destinations)) if destinations else "none of these hosts publishes it"
    )


def find_task_port(task: ServiceTask, port: ServicePort) -> ServicePort | None:
    """Return the task's own binding of a service port, with the number that its node really publishes; None
    if it has none."""
    matching = (
        task_port
        for task_port in task.ports
        if (task_port.protocol, task_port.target) == (port.protocol, port.target)
    )
    return next((task_port for task_port in matching if port.published in (0, task_port.published)), None)


def build_probe_requests(paths: Sequence[PlannedPath], times: int) -> dict[Netns, SynRequest]:
    """Group the DNS lookups and TCP SYN probes of the planned tests into one request for each network
    namespace that sends them.

    A load balancer that must reach all of a service's tasks gets ``times`` probes; any other destination
    gets one.
    """
    all_attempts = (
        attempt for path in paths for attempt in path.attempts.values() if isinstance(attempt, ProbeAttempt)
    )
    return {
        namespace: SynRequest(
            tuple(attempt.name for attempt in attempts if attempt.name),
            {
                destination.target: times if destination.every else 1
                for attempt in attempts
                for destination in attempt.destinations
            },
        )
        for namespace, attempts in group_by_key((attempt.spot, attempt) for attempt in all_attempts).items()
    }


def judge_path(path: PlannedPath, placed: PlacedService, responses: SynResponses) -> PathResult:
    """Turn the probes' responses into a path's verdict for each host."""
    listens = path.kind in (HOST_PORT, MESH_PORT) or bool(placed.listening)

    def judge_destination(destination: ProbeDestination, response: SynResponse) -> Verdict:
        """Judge whether the SYN probes to one address and port reached the expected tasks."""
        probes = response.probes[destination.target]
        return judge_probes(
            probes,
            placed,
            responses.watched,
            only_task=destination.only,
            must_reach_all=destination.every,
            listens=listens,
        )

    def judge_attempt(attempt: ProbeAttempt | str) -> Verdict:
        """Judge one host's name lookup or probes. A string is the reason why the host was skipped."""
        if isinstance(attempt, str):
            return NotChecked(detail=attempt)
        response = responses.by_spot[attempt.spot]
        if response.problem:
            return NotChecked(detail=response.problem)
        if attempt.name:
            return judge_name(response.names.get(attempt.name, ()), attempt.expected)
        return combine_verdicts(
            {
                destination.label: judge_destination(destination, response)
                for destination in attempt.destinations
            }
        )

    def list_arrived_probes(attempt: ProbeAttempt) -> list[SynProbe]:
        """Return the probes that reached a task and were answered, except a host's probes to itself."""
        probes = responses.by_spot[attempt.spot].probes
        # Some engines rewrite a host's calls to itself, which says nothing about real clients.
        remote = (
            p
            for destination in attempt.destinations
            for p in probes[destination.target]
            if p.source != destination.target[0]
        )
        return [probe for probe in remote if probe.task and probe.answer]

    arrived = {
        host: list_arrived_probes(tried)
        for host, tried in path.attempts.items()
        if isinstance(tried, ProbeAttempt)
    }
    source_preserved = [probe.seen_as == probe.source for probes in arrived.values() for probe in probes]
    return PathResult(
        path.kind,
        path.at,
        {host: judge_attempt(attempt) for host, attempt in path.attempts.items()},
        {host: tuple(sorted({p.seen_as for p in probes})) for host, probes in arrived.items() if probes},
        all(source_preserved) if source_preserved else None,
    )
