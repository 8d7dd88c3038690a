"""`fab trace CLIENT SERVICE`: call a service, and follow the path through its virtual address to a task."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.core.errors import Refused, UsageError
from overweave.overlay.service_tasks import Placed, find_tasks
from overweave.overlay.session import Session
from overweave.overlay.syn_probes import Netns, Request, SynProbe, send_probes
from overweave.overlay.syn_verdicts import judge_probes, some
from overweave.remote.facts.containers import ContainerFact, Endpoint
from overweave.remote.facts.parsing import ipv4, reading_answer, text
from overweave.remote.facts.question import ask_all
from overweave.remote.facts.swarm import balancer, nodes, services
from overweave.remote.facts.swarm.services import Service

from .common_network import networks_of_both, no_network, only
from .follow import follow, gather_ends
from .model import Calls, Network, Stopped, Trace
from .port import TCP, Port
from .through_balancer import BALANCER, BalancerSandbox, from_client, name_hop, restart, virtual_hop

TURNS = 12
"""Calls for each task. Tasks take turns, but real clients take some of the turns away."""


def known_services(session: Session) -> dict[str, tuple[str, str]]:
    """For each name a manager to ask, and the id. Empty if no host is a manager."""
    listed = session.each(session.hosts, lambda h: services.listing(session.hosts[h].engine))
    return {name: (host, id_) for host, ids in listed.values.items() for name, id_ in ids.items()}


def trace(
    session: Session,
    client: ContainerFact,
    manager: str,
    id_: str,
    *,
    network: str,
    watch: bool,
    port: Port | None = None,
) -> Trace:
    """Raises `UsageError` if they don't share ``network``, and `Refused` if no call can be made."""
    service = services.inspect(session.hosts[manager].engine, id_)
    if port and port.protocol != TCP:
        raise UsageError(
            f"{port}: a trace calls a service only by TCP",
            hint=f"name the container of one of its tasks: see `docker service ps {service.name}`",
        )
    result = Trace(f"{client.name} on {client.host}", f"service {service.name}")
    members = session.each(session.hosts, lambda h: nodes.member(session.hosts[h].engine))
    placed = find_tasks(session, service, {its.node: host for host, its in members.values.items()})
    shared = _shared(client, placed, network)
    if isinstance(shared, Stopped):
        return replace(result, stopped=shared)
    endpoint = shared[0]
    sender = _balancer(session, client.host, endpoint) if endpoint.network_id in service.virtual else client
    if sender is None:
        seen = f"{client.host} has no balancer for {endpoint.network}, as Docker makes one since 18.09"
        return replace(result, stopped=Stopped(seen, restart(client.host)))
    session.progress("", f"calling {service.name}")
    resolved, probes, calls = _call(session, client, placed, endpoint.network_id, port)
    task = _to_follow(client, placed, probes, endpoint.network_id)
    if placed.containers[task].id == sender.id:
        seen = f"{client.name} is itself the task that {service.name} leads to"
        return replace(result, stopped=Stopped(seen, "name another container as the client"))
    result = follow(session, result, (sender, placed.containers[task]), shared, watch=watch)
    if result.there is None or result.back is None:
        return result
    there = replace(result.there, target=placed.label(task))
    back = replace(result.back, source=placed.label(task))
    first, at = gather_ends(session, (client, sender), endpoint.network_id)
    if sender is not client:
        hop = virtual_hop(at, service, _table(session, client.host, service, endpoint.network_id))
        there, back = from_client(
            first, at, hop, Network(endpoint.network, endpoint.network_id, "overlay"), there, back
        )
    there = replace(there, hops=(there.hops[0], name_hop(first, service, resolved), *there.hops[1:]))
    return replace(result, there=there, back=back, calls=calls)


def _shared(client: ContainerFact, placed: Placed, wanted: str) -> Sequence[Endpoint] | Stopped:
    service = placed.service
    see = f"`docker service ps --no-trunc {service.name}` on a manager"
    if not service.running:
        return Stopped(f"no task of {service.name} runs", f"see {see}")
    if not placed.containers:
        return Stopped(f"no task of {service.name} runs on these hosts", f"add a host that {see} names")
    task = next(iter(placed.containers.values()))
    both = networks_of_both(client, task)
    if stopped := no_network(client, task, both):
        return stopped
    ids = {
        e.network_id for its in placed.containers.values() for e in its.endpoints
    } & service.networks.keys()
    shared = [e for e in client.endpoints if e.network_id in ids]
    if not shared:
        return Stopped(
            f"{client.name} and {service.name} have no overlay network in common",
            f"connect both to one: `docker service update --network-add NETWORK {service.name}` on a manager",
            both,
        )
    return only(wanted, shared, client.name, service.name)


def _balancer(session: Session, host: str, beside: Endpoint) -> ContainerFact | None:
    network = session.hosts[host].engine.network(beside.network_id)
    with reading_answer(
        "the network's endpoints make no sense", f"`docker network inspect {beside.network}`"
    ):
        raw = (network.get("Containers") or {}).get(f"lb-{beside.network}")
        if raw is None:
            return None
        address = ipv4(text(raw["IPv4Address"]).partition("/")[0])
        own = replace(beside, id=text(raw["EndpointID"]), address=address, mac=text(raw["MacAddress"]))
    return BalancerSandbox(host, BALANCER, own.id, image="", running=True, pid=0, mode="", endpoints=(own,))


def _table(session: Session, host: str, service: Service, network: str) -> balancer.Balancer | None:
    question = balancer.question(network, service.virtual[network])
    answers = ask_all(session.hosts[host], balancer.HAS_IPVS, question)
    return answers[question] if answers[balancer.HAS_IPVS] else None


def _call(
    session: Session, client: ContainerFact, placed: Placed, network: str, port: Port | None
) -> tuple[frozenset[str], list[SynProbe], Calls]:
    """What the service's name resolves to, and what became of calls to it."""
    service, spot = placed.service, Netns(client.host, client.sandbox)
    name, tasks, virtual = service.name_on(network), service.on(network), service.virtual.get(network)
    times = {virtual: TURNS * len(tasks)} if virtual else dict.fromkeys(tasks, 1)
    number = port.number if port else placed.port
    wanted = Request((name,), {(address, number): count for address, count in times.items()})
    done = send_probes(session, {spot: wanted}, placed.spots)
    response = done.by_spot[spot]
    if response.problem:
        raise Refused(
            f"{service.name} can't be called: {response.problem}",
            host=client.host,
            hint="a trace to the container of one of its tasks needs no call",
        )
    probes = [its for at_one in response.probes.values() for its in at_one]
    verdict = judge_probes(probes, placed, done.watched, listens=bool(port or placed.listening))
    seen_as = tuple(sorted({its.seen_as for its in probes if its.task}))
    return response.names.get(name, frozenset()), probes, Calls(some(times), number, verdict, seen_as)


def _to_follow(client: ContainerFact, placed: Placed, probes: Sequence[SynProbe], network: str) -> str:
    """The task whose path says the most: one that did not answer, and one on another host."""
    answered = {its.task for its in probes if its.answer}
    tasks = {name: its for name, its in placed.containers.items() if its.endpoint(network)}
    return min(
        tasks, key=lambda t: (t in answered, tasks[t].host == client.host, tasks[t].id == client.id, t)
    )
