"""`fab prove-services --service` and `--all`: call the users' services from every host, and change none."""

from __future__ import annotations

import difflib
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from overweave.core.errors import Refused, UsageError
from overweave.core.grouping import grouped
from overweave.core.printable import one_line
from overweave.core.protocols import unless_gone
from overweave.overlay.gather import gather_facts
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.service_tasks import Placed, find_tasks
from overweave.overlay.session import Session
from overweave.overlay.syn_probes import send_probes
from overweave.overlay.syn_verdicts import NOT_LISTENING, NotChecked, is_red, some
from overweave.remote.facts.swarm import services
from overweave.remote.facts.swarm.services import Port, Service
from overweave.remote.steps.networks import GATEWAY_BRIDGE

from . import causes, clients, large, paths
from .causes import Published
from .clients import Clients
from .large import Page
from .matrix import LARGE, NEEDS_IPVS, ExistingProof, PathResult, Proven
from .site import Site, site_of

TURNS = (2, 12)
"""SYN probes to a balancer for each task, in the first and the second try. Tasks take turns, but real clients
take some of the turns away."""
GOSSIP_SECONDS = 1.0
"""Before the second try: a host that has just joined a network is still learning its names."""


def prove(session: Session, names: Sequence[str], page: Page | None = None) -> ExistingProof:
    """Prove the services with these names, or all. ``page`` is fetched through the routing mesh.

    Raises `UsageError` for an unknown service or port, and `Refused` without a swarm or without services.
    """
    site = site_of(gather_facts(session))
    started = session.clock.monotonic()
    engine = session.hosts[site.manager].engine
    chosen = {id_: services.inspect(engine, id_) for id_ in choose(names, services.listing(engine))}
    if page and not any(_port_of(service, page) for service in chosen.values()):
        raise UsageError(
            f"--get: none of these services publishes TCP {page.port} through the routing mesh",
            hint=f"`docker service ls` on {site.manager} shows the ports",
        )
    # Services with the same networks share their clients, which end after some minutes.
    groups = grouped((frozenset(s.networks.items() if s.running else ()), id_) for id_, s in chosen.items())
    proven = {}
    for networks, ids in groups.items():
        with clients.on_networks(session, site, dict(networks)) as places:
            for id_ in ids:
                proven[id_] = _prove_one(session, site, id_, chosen[id_].name, places)
    results = (_with_page(session, site, proven[id_], page) if page else proven[id_] for id_ in chosen)
    proof = _explained(session, site, ExistingProof(session.fleet.names, tuple(results)))
    return replace(proof, seconds=session.clock.monotonic() - started)


def choose(names: Sequence[str], ids: Mapping[str, str]) -> list[str]:
    if not ids:
        raise Refused("the swarm has no services", hint="`fab prove-services` alone starts two of its own")
    for name in names:
        if name not in ids:
            near = difflib.get_close_matches(name, ids, cutoff=0.5)
            raise UsageError(
                f"there is no service '{one_line(name, 60)}'",
                hint=f"did you mean {' or '.join(near)}?" if near else f"there are {some(ids)}",
            )
    return [ids[name] for name in names or sorted(ids)]


def _prove_one(session: Session, site: Site, id_: str, name: str, places: Clients) -> Proven:
    session.progress("", f"calling {name} from every host")
    for turns in TURNS:
        if turns != TURNS[0]:
            session.clock.pause(GOSSIP_SECONDS)
        # Read for each try: tasks come and go.
        service = unless_gone(services.inspect, session.hosts[site.manager].engine, id_)
        if service is None:
            return Proven(Placed(Service(name)), (), (NotChecked(detail="it was removed meanwhile"),))
        placed = find_tasks(session, service, site.nodes)
        planned = paths.plan(placed, site, places)
        done = send_probes(session, paths.wanted(planned, turns * len(service.running)), placed.spots)
        tried = tuple(paths.judge(path, placed, done) for path in planned)
        if not any(path.red for path in tried):
            break
    return Proven(placed, tried, tuple(_problems(site, placed.service, done.watched, has_paths=bool(tried))))


def _problems(
    site: Site, service: Service, watched: Collection[str], *, has_paths: bool
) -> Iterator[Verdict]:
    see = f"see `docker service ps --no-trunc {service.name}` on {site.manager}"
    wanted = max(service.replicas, len(service.tasks))
    if len(service.running) < wanted:
        why = some(task.waits for task in service.tasks if task.waits) or "the others have ended"
        yield Verdict(False, f"{len(service.running)} of {wanted} tasks run: {why}; {see}")
    elif not wanted:
        yield NotChecked(detail="it has no task that runs")
    elif not has_paths:
        yield NotChecked(detail="it is on no overlay network, and publishes no port")
    nodes = site.facts.nodes
    unseen = [task for task in service.running if task.name not in watched and has_paths]
    if outside := some(nodes[t.node].name for t in unseen if t.node in nodes and t.node not in site.nodes):
        yield NotChecked(
            detail=f"tasks run on {outside}, outside these hosts: add them to the inventory or -H"
        )
    if others := some(t.name for t in unseen if t.node in site.nodes or t.node not in nodes):
        yield NotChecked(
            detail=f"{others} could not be watched: it has ended, or its host lacks Python; {see}"
        )


def _port_of(service: Service, page: Page) -> Port | None:
    return next(
        (p for p in service.ports if p.mesh and (p.protocol, p.published) == ("tcp", page.port)), None
    )


def _with_page(session: Session, site: Site, proven: Proven, page: Page) -> Proven:
    service = proven.placed.service
    port = _port_of(service, page)
    if port is None or not service.running:
        return proven
    if any(path.red and path.at == paths.port_label(port) for path in proven.ways):
        checks: dict[str, Verdict] = dict.fromkeys(session.hosts, large.AFTER_SMALL)
    else:
        times = max(Counter(task.node for task in service.running).values()) + 1
        checks = large.fetch_all(session, site, tuple(site.nodes.values()), page, times)
    by_host = {h: checks.get(h) or NotChecked(detail="; ".join(site.closed[h])) for h in session.hosts}
    return replace(proven, ways=(*proven.ways, PathResult(LARGE, f"{page.port}{page.path}", by_host)))


def _explained(session: Session, site: Site, proof: ExistingProof) -> ExistingProof:
    red = [(its.placed.service, path) for its in proof.services for path in its.ways if path.red]
    if not red:
        return proof
    ports = {
        host: [port for service, path in red for port in _published(service, path, node)]
        for node, host in site.nodes.items()
    }
    without = causes.without_ipvs(session) if any(path.kind in NEEDS_IPVS for _, path in red) else ()
    found = list(causes.firewalls(session, site, ports, without))
    if any(large.STALLS in its.detail for its in proof.verdicts if is_red(its)):
        found.append(causes.TOO_LARGE)
    rest = [(service, path) for service, path in red if not (without and path.kind in NEEDS_IPVS)]
    found = found or list(dict.fromkeys(_next_step(service, path) for service, path in rest))
    return replace(
        proof, causes=(*([causes.no_ipvs(without)] if without else []), *found), without_ipvs=without
    )


def _published(service: Service, path: PathResult, node: str) -> Iterator[Published]:
    on_overlay = service.networks or any(port.mesh for port in service.ports)
    for port in (port for port in service.ports if paths.port_label(port) == path.at):
        if port.mesh:
            yield Published(port.published)
            continue
        for task in service.running:
            if task.node == node and (bound := paths.published_by(task, port)):
                yield Published(bound.published, bound.target, GATEWAY_BRIDGE if on_overlay else "docker0")


def _next_step(service: Service, path: PathResult) -> str:
    if path.at in service.networks.values():
        return f"`fab trace CONTAINER {service.name}` shows where it breaks, for a container on a red host"
    if any(NOT_LISTENING in verdict.detail for verdict in path.checks.values()):
        fix = "let its program listen there at 0.0.0.0, or publish its port"
        return f"{service.name} publishes {path.at}: {fix}"
    return (
        f"no rule on the hosts was found to drop {path.at}: open the port in firewalls between the hosts, "
        "and run `fab doctor` to check the swarm"
    )
