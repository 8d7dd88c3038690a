"""`overweave trace CLIENT SERVICE`: call a service, and follow the path through its virtual address to a
task."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.agent.model.docker_insides import BALANCER_PREFIX
from overweave.checks.probing.service_tasks import PlacedService, find_tasks
from overweave.checks.probing.syn_probes import Netns, SynProbe, SynRequest, send_probes
from overweave.checks.probing.syn_verdicts import format_sorted_names, judge_probes
from overweave.core.errors import Refused, UsageError
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.base.parsing import (
    get_text_at,
    normalize_ipv4,
    require_text,
    translate_parse_errors,
)
from overweave.remote.facts.base.question import ask_all
from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact
from overweave.remote.facts.swarm import balancer, nodes, services
from overweave.remote.facts.swarm.services import SwarmService

from .common_network import describe_networks, explain_missing_network, filter_by_network
from .follow import follow_path, gather_ends
from .model import NoPathReason, ServiceCalls, Trace, TracedNetwork
from .port import TCP, Port
from .through_balancer import (
    BALANCER_NAME,
    BalancerSandbox,
    build_dns_hop,
    build_unread_balancer_hop,
    build_virtual_address_hop,
    extend_paths_to_client,
    format_restart_hint,
)

CALLS_PER_TASK = 12
"""Calls for each task. With IPVS, real clients take some of the turns away, and nftables picks at random."""


def list_swarm_services(session: Session) -> dict[str, tuple[str, str]]:
    """Return (a manager to ask, the service's id) by service name. The result is empty if no host is a
    manager."""
    listed = session.each(session.hosts, lambda h: services.list_service_ids(session.hosts[h].engine))
    return {name: (host, id_) for host, ids in listed.values.items() for name, id_ in ids.items()}


def trace_to_service(
    session: Session,
    client: ContainerFact,
    manager: str,
    service_id: str,
    *,
    network: str,
    watch: bool,
    port: Port | None = None,
) -> Trace:
    """Probe a swarm service by TCP from a container, and trace the path to one of its tasks. ``watch`` also
    captures packets on that path.

    Raises `UsageError` if they don't share ``network``, and `Refused` if no probe can be sent.
    """
    service = services.inspect_service(session.hosts[manager].engine, service_id)
    if port and port.protocol != TCP:
        raise UsageError(
            f"{port}: a trace calls a service only by TCP",
            hint=f"name the container of one of its tasks: see `docker service ps {service.name}`",
        )
    result = Trace(f"{client.name} on {client.host}", f"service {service.name}")
    members = session.each(session.hosts, lambda h: nodes.fetch_membership(session.hosts[h].engine))
    placed = find_tasks(session, service, {member.node: host for host, member in members.values.items()})
    shared = _find_endpoints_to_service(client, placed, network)
    if isinstance(shared, NoPathReason):
        return replace(result, stopped=shared)
    endpoint = shared[0]
    sender = (
        _find_balancer_sandbox(session, client.host, endpoint)
        if endpoint.network_id in service.virtual
        else client
    )
    if sender is None:
        symptom = f"{client.host} has no balancer for {endpoint.network}, as Docker makes one since 18.09"
        return replace(result, stopped=NoPathReason(symptom, format_restart_hint(client.host)))
    session.progress("", f"calling {service.name}")
    resolved, probes, calls = _call_service(session, client, placed, endpoint.network_id, port)
    task = _choose_task_to_trace(client, placed, probes, endpoint.network_id)
    if placed.containers[task].id == sender.id:
        symptom = f"{client.name} is itself the task that {service.name} leads to"
        return replace(result, stopped=NoPathReason(symptom, "name another container as the client"))
    result = follow_path(session, result, (sender, placed.containers[task]), shared, watch=watch)
    if result.there is None or result.back is None:
        return result
    forward = replace(result.there, target=placed.format_task_label(task))
    back = replace(result.back, source=placed.format_task_label(task))
    client_end, sender_end = gather_ends(session, (client, sender), endpoint.network_id)
    if sender is not client:
        table = _read_balancer(session, client.host, service, endpoint.network_id)
        if any(probe.task for probe in probes) and not (table and table.knows_address):
            version = get_text_at(session.hosts[client.host].engine.info(), "ServerVersion")
            hop = build_unread_balancer_hop(sender_end, service, to_safe_line(version, 40))
        else:
            hop = build_virtual_address_hop(sender_end, service, table)
        forward, back = extend_paths_to_client(
            client_end,
            sender_end,
            hop,
            TracedNetwork(endpoint.network, endpoint.network_id, "overlay"),
            forward,
            back,
        )
    forward = replace(
        forward, hops=(forward.hops[0], build_dns_hop(client_end, service, resolved), *forward.hops[1:])
    )
    return replace(result, there=forward, back=back, calls=calls)


def _find_endpoints_to_service(
    client: ContainerFact, placed: PlacedService, wanted: str
) -> Sequence[ContainerEndpoint] | NoPathReason:
    """Return the client's endpoints on networks that it shares with the service, or the reason why there are
    none."""
    service = placed.service
    ps_command = f"`docker service ps --no-trunc {service.name}` on a manager"
    if not service.running:
        return NoPathReason(f"no task of {service.name} runs", f"see {ps_command}")
    if not placed.containers:
        return NoPathReason(
            f"no task of {service.name} runs on these hosts", f"add a host that {ps_command} names"
        )
    task = next(iter(placed.containers.values()))
    network_lists = describe_networks(client, task)
    if stopped := explain_missing_network(client, task, network_lists):
        return stopped
    ids = {
        e.network_id for container in placed.containers.values() for e in container.endpoints
    } & service.networks.keys()
    shared = [e for e in client.endpoints if e.network_id in ids]
    if not shared:
        return NoPathReason(
            f"{client.name} and {service.name} have no overlay network in common",
            f"connect both to one: `docker service update --network-add NETWORK {service.name}` on a manager",
            network_lists,
        )
    return filter_by_network(wanted, shared, client.name, service.name)


def _find_balancer_sandbox(
    session: Session, host: str, client_endpoint: ContainerEndpoint
) -> ContainerFact | None:
    """Return the swarm's load balancer namespace for the client's network on a host, described like a
    container, or None if there is none."""
    network = session.hosts[host].engine.network(client_endpoint.network_id)
    with translate_parse_errors(
        "the network's endpoints make no sense", f"`docker network inspect {client_endpoint.network}`"
    ):
        raw = (network.get("Containers") or {}).get(BALANCER_PREFIX + client_endpoint.network)
        if raw is None:
            return None
        address = normalize_ipv4(require_text(raw["IPv4Address"]).partition("/")[0])
        balancer_endpoint = replace(
            client_endpoint,
            id=require_text(raw["EndpointID"]),
            address=address,
            mac=require_text(raw["MacAddress"]),
        )
    return BalancerSandbox(
        host,
        BALANCER_NAME,
        balancer_endpoint.id,
        image="",
        running=True,
        pid=0,
        mode="",
        endpoints=(balancer_endpoint,),
    )


def _read_balancer(
    session: Session, host: str, service: SwarmService, network: str
) -> balancer.Balancer | None:
    """Read how a host balances a service's virtual address. Return None if it lacks the IPVS for that."""
    question = balancer.question(network, service.virtual[network])
    answers = ask_all(session.hosts[host], balancer.HAS_IPVS, question)
    table = answers[question]
    return table if table.tool != balancer.IPVS or answers[balancer.HAS_IPVS] else None


def _call_service(
    session: Session, client: ContainerFact, placed: PlacedService, network: str, port: Port | None
) -> tuple[frozenset[str], list[SynProbe], ServiceCalls]:
    """Resolve a swarm service's name from the client container, and send it TCP SYN probes. Return the
    resolved addresses, the probes and their summary."""
    service, client_netns = placed.service, Netns(client.host, client.sandbox)
    name, tasks, virtual = (
        service.format_dns_name(network),
        service.map_tasks_by_address(network),
        service.virtual.get(network),
    )
    calls_by_address = {virtual: CALLS_PER_TASK * len(tasks)} if virtual else dict.fromkeys(tasks, 1)
    number = port.number if port else placed.port
    request = SynRequest((name,), {(address, number): count for address, count in calls_by_address.items()})
    results = send_probes(session, {client_netns: request}, placed.tasks_by_netns)
    response = results.by_spot[client_netns]
    if response.problem:
        raise Refused(
            f"{service.name} can't be called: {response.problem}",
            host=client.host,
            hint="a trace to the container of one of its tasks needs no call",
        )
    probes = [probe for address_probes in response.probes.values() for probe in address_probes]
    verdict = judge_probes(probes, placed, results.watched, listens=bool(port or placed.listening))
    seen_as = tuple(sorted({probe.seen_as for probe in probes if probe.task}))
    return (
        response.names.get(name, frozenset()),
        probes,
        ServiceCalls(format_sorted_names(calls_by_address), number, verdict, seen_as),
    )


def _choose_task_to_trace(
    client: ContainerFact, placed: PlacedService, probes: Sequence[SynProbe], network: str
) -> str:
    """Return the task whose path is the most informative: preferably one that did not answer, then one on
    another host."""
    answered = {item.task for item in probes if item.answer}
    tasks = {name: item for name, item in placed.containers.items() if item.endpoint(network)}
    return min(
        tasks, key=lambda t: (t in answered, tasks[t].host == client.host, tasks[t].id == client.id, t)
    )
