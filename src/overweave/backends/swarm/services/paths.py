"""The paths to a user's service: what each host has to try, and what the answers prove. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.core.frozen import frozen
from overweave.core.grouping import grouped
from overweave.overlay.proof.matrix import Verdict, neighbours
from overweave.overlay.service_tasks import Placed
from overweave.overlay.syn_probes import Netns, Request, Response, Responses, SynProbe, Target
from overweave.overlay.syn_verdicts import NotChecked, judge_name, judge_probes, worst
from overweave.remote.facts.swarm.services import Port, Task

from .clients import Clients
from .large import next_of
from .matrix import EACH_TASK, HOST_PORT, MESH_PORT, NAME, TASKS_NAME, VIRTUAL, PathResult
from .site import Site


@frozen
class Destination:
    """``only`` is the one task that must answer. ``every``: a balancer must reach all tasks."""

    label: str
    target: Target
    only: str = ""
    every: bool = False


@frozen
class Attempt:
    """From a spot, send SYN probes to ``destinations``, or resolve ``name`` to the ``expected`` addresses."""

    spot: Netns
    destinations: tuple[Destination, ...] = ()
    name: str = ""
    expected: tuple[str, ...] = ()


@frozen
class Planned:
    """A `PathResult` before it is tried: for each host an attempt, or why it makes none."""

    kind: str
    at: str
    attempts: Mapping[str, Attempt | str]


def plan(placed: Placed, site: Site, clients: Clients) -> list[Planned]:
    service, hosts = placed.service, site.facts.fleet.names
    if not service.running:
        return []
    new = dict.fromkeys(hosts, "the service joined this network meanwhile: run it again")
    networks = sorted(filter(service.on, service.networks), key=service.name_on)
    return [
        *(path for id_ in networks for path in _on_network(placed, id_, clients.get(id_, new))),
        *(
            Planned(
                MESH_PORT if port.mesh else HOST_PORT,
                port_label(port),
                {host: _at_port(placed, site, port, host) for host in hosts},
            )
            for port in service.ports
        ),
    ]


def port_label(port: Port) -> str:
    return f"{port.published or 'any'}:{port.target}/{port.protocol}"


def _on_network(placed: Placed, id_: str, clients: Mapping[str, Netns | str]) -> Iterator[Planned]:
    service = placed.service

    def path(
        kind: str, *destinations: Destination, name: str = "", expected: tuple[str, ...] = ()
    ) -> Planned:
        attempts = {
            host: Attempt(spot, destinations, name, expected) if isinstance(spot, Netns) else spot
            for host, spot in clients.items()
        }
        return Planned(kind, service.networks[id_], attempts)

    tasks, virtual = service.on(id_), service.virtual.get(id_)
    yield path(NAME, name=service.name_on(id_), expected=(virtual,) if virtual else tuple(tasks))
    yield path(TASKS_NAME, name=f"tasks.{service.name_on(id_)}", expected=tuple(tasks))
    yield path(
        EACH_TASK, *(Destination(placed.label(task), (at, placed.port), task) for at, task in tasks.items())
    )
    if virtual:
        yield path(VIRTUAL, Destination(virtual, (virtual, placed.port), every=True))


def _at_port(placed: Placed, site: Site, port: Port, host: str) -> Attempt | str:
    if port.protocol != "tcp":
        return "only TCP can be tried without sending data to the service: try it with its own client"
    nodes = {name: site.address(name, caller=host) for name in site.nodes.values()}
    if host not in nodes:
        return "; ".join(site.closed[host])
    if port.mesh:
        destinations = [
            Destination(at, (nodes[at], port.published), every=at == next_of(tuple(nodes), host))
            for at in (host, *neighbours(tuple(nodes), host))
        ]
    else:
        destinations = [
            Destination(f"{at}:{bound.published}", (nodes[at], bound.published), task.name)
            for task in placed.service.running
            if (at := site.nodes.get(task.node, "")) and (bound := published_by(task, port))
        ]
    return Attempt(Netns(host), tuple(destinations)) if destinations else "none of these hosts publishes it"


def published_by(task: Task, port: Port) -> Port | None:
    """A port of the service as the task's node publishes it."""
    same = (its for its in task.ports if (its.protocol, its.target) == (port.protocol, port.target))
    return next((its for its in same if port.published in (0, its.published)), None)


def wanted(paths: Sequence[Planned], times: int) -> dict[Netns, Request]:
    """``times``: how many SYN probes go to a balancer that must reach all tasks."""
    tried = (its for path in paths for its in path.attempts.values() if isinstance(its, Attempt))
    return {
        spot: Request(
            tuple(its.name for its in attempts if its.name),
            {to.target: times if to.every else 1 for its in attempts for to in its.destinations},
        )
        for spot, attempts in grouped((its.spot, its) for its in tried).items()
    }


def judge(path: Planned, placed: Placed, done: Responses) -> PathResult:
    listens = path.kind in (HOST_PORT, MESH_PORT) or bool(placed.listening)

    def at(to: Destination, response: Response) -> Verdict:
        probes = response.probes[to.target]
        return judge_probes(probes, placed, done.watched, only=to.only, every=to.every, listens=listens)

    def verdict(attempt: Attempt | str) -> Verdict:
        if isinstance(attempt, str):
            return NotChecked(detail=attempt)
        response = done.by_spot[attempt.spot]
        if response.problem:
            return NotChecked(detail=response.problem)
        if attempt.name:
            return judge_name(response.names.get(attempt.name, ()), attempt.expected)
        return worst({to.label: at(to, response) for to in attempt.destinations})

    def arrivals(attempt: Attempt) -> list[SynProbe]:
        probes = done.by_spot[attempt.spot].probes
        # Some engines rewrite a host's calls to itself, which says nothing about real clients.
        remote = (p for to in attempt.destinations for p in probes[to.target] if p.source != to.target[0])
        return [probe for probe in remote if probe.task and probe.answer]

    arrived = {host: arrivals(tried) for host, tried in path.attempts.items() if isinstance(tried, Attempt)}
    kept = [probe.seen_as == probe.source for probes in arrived.values() for probe in probes]
    return PathResult(
        path.kind,
        path.at,
        {host: verdict(attempt) for host, attempt in path.attempts.items()},
        {host: tuple(sorted({p.seen_as for p in probes})) for host, probes in arrived.items() if probes},
        all(kept) if kept else None,
    )
