"""The hops that a service adds to a path: its name, and the balancer at its virtual address. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

from overweave.agent.model.docker_insides import BALANCER_NAMESPACE
from overweave.checks.probing.syn_verdicts import format_sorted_names, judge_name
from overweave.core.engine_restart import RESTART_COMMAND
from overweave.core.frozen import frozen
from overweave.remote.facts.docker.containers import ContainerFact
from overweave.remote.facts.swarm.balancer import IPVS, MISSING_IPVS_HINT, Balancer
from overweave.remote.facts.swarm.services import SwarmService

from . import on_host
from .ends import PathEnd, find_bridge, format_namespace_command, get_sandbox_namespace, strip_prefix_lengths
from .model import Hop, HopKind, HopProblem, TracedNetwork, TracedPath

BALANCER_NAME = "the balancer"


@frozen
class BalancerSandbox(ContainerFact):
    """The namespace of a swarm's load balancer. It is attached to the overlay like a container, but has no
    process."""

    @property
    def sandbox(self) -> str:
        """The path of the load balancer's network namespace."""
        return BALANCER_NAMESPACE.format(self.endpoints[0].network_id)


def format_restart_hint(host: str) -> str:
    """Return the advice to restart Docker on a host, which recreates the swarm's load balancer there."""
    return f"`{RESTART_COMMAND}` on {host} recreates it, and restarts the containers there"


def build_dns_hop(client: PathEnd, service: SwarmService, resolved: Collection[str]) -> Hop:
    """Return the trace's hop for the DNS lookup of a swarm service, with a problem if the ``resolved``
    addresses are wrong."""
    network = client.endpoint.network_id
    virtual = service.virtual.get(network)
    verdict = judge_name(resolved, [virtual] if virtual else service.map_tasks_by_address(network))
    fix = "`overweave doctor` shows whether the engines hear each other at port 7946, where they learn names"
    return Hop(
        HopKind.NAME,
        get_sandbox_namespace(client),
        service.name,
        f"the engine's DNS answers with {'the virtual address' if virtual else 'the addresses of all tasks'}",
        (f"-> {format_sorted_names(resolved)}",) if resolved else (),
        () if verdict.ok else (HopProblem(verdict.detail, fix),),
    )


def build_virtual_address_hop(balancer_end: PathEnd, service: SwarmService, table: Balancer | None) -> Hop:
    """Return the trace's hop for a swarm service's virtual IP in the load balancer's namespace
    (``balancer_end``).

    ``table`` is None if the engine needs IPVS, and the kernel has none.
    """
    tool, source = table.tool if table else IPVS, balancer_end.endpoint.address
    marks = (f"mark {table.mark}",) if table and tool == IPVS else ()
    return Hop(
        HopKind.VIRTUAL,
        get_sandbox_namespace(balancer_end),
        service.virtual[balancer_end.endpoint.network_id],
        f"{tool} picks a task for each connection, and sends it on from {source}",
        (*marks, f"-> {format_sorted_names(table.targets) or 'no task'}") if table else (),
        tuple(_check_balancer(balancer_end, service, table)),
    )


def build_unread_balancer_hop(balancer_end: PathEnd, service: SwarmService, version: str) -> Hop:
    """Return the hop for a virtual IP that leads to tasks in a way that we can't read."""
    return Hop(
        HopKind.VIRTUAL,
        get_sandbox_namespace(balancer_end),
        service.virtual[balancer_end.endpoint.network_id],
        f"the engine picks a task for each connection, and sends it on from {balancer_end.endpoint.address}",
        (f"the table of Docker {version} can't be read",),
        (),
    )


def _check_balancer(
    balancer_end: PathEnd, service: SwarmService, table: Balancer | None
) -> Iterator[HopProblem]:
    """Yield the problems of a host's load balancer for a service: a missing virtual address or mark,
    forwarding turned off, and stale or missing tasks."""
    host, network, space = (
        balancer_end.side.host,
        balancer_end.endpoint.network_id,
        get_sandbox_namespace(balancer_end),
    )
    virtual, tasks = service.virtual[network], service.map_tasks_by_address(network)
    if table is None:
        yield HopProblem(f"the kernel of {host} has no IPVS", MISSING_IPVS_HINT)
        return
    if balancer_end.link and virtual not in strip_prefix_lengths(balancer_end.link.addresses):
        fix = format_namespace_command(space, f"ip address add {virtual}/32 dev {balancer_end.link.name}")
        yield HopProblem(
            f"{balancer_end.link.name} does not have {virtual}",
            fix if table.knows_address else format_restart_hint(host),
        )
    if not table.forwards:
        yield HopProblem(
            "the namespace forwards no packets",
            format_namespace_command(space, "sysctl net.ipv4.ip_forward=1"),
        )
    if not table.knows_address:
        unmarked = f"no rule marks packets for {virtual}, so IPVS does not take them"
        seen = unmarked if table.tool == IPVS else f"{table.tool} has no task for {virtual}"
        yield HopProblem(seen, format_restart_hint(host))
        return
    if stale := table.targets - tasks.keys():
        yield HopProblem(
            f"{table.tool} sends to {format_sorted_names(stale)}, where no task runs",
            format_restart_hint(host),
        )
    if lacking := tasks.keys() - table.targets:
        fix = f"`docker service update --force {service.name}` on a manager replaces the tasks"
        yield HopProblem(
            f"{table.tool} does not know {format_sorted_names(tasks[address] for address in lacking)}", fix
        )


def extend_paths_to_client(
    client: PathEnd,
    balancer_end: PathEnd,
    virtual: Hop,
    network: TracedNetwork,
    forward: TracedPath,
    back: TracedPath,
) -> tuple[TracedPath, TracedPath]:
    """Take the paths between a swarm's load balancer and a task, and return both with the hops between the
    client and the balancer added.

    The balancer is on the client's host. ``virtual`` is the hop for the service's virtual address.
    """
    bridge = find_bridge(client.side, network, client.endpoint)
    in_overlay = (
        on_host.build_veth_hop(bridge, client),
        on_host.build_bridge_hop(bridge, network),
        on_host.build_veth_hop(bridge, balancer_end),
    )
    between = (
        *(() if bridge.is_unseen(client) else in_overlay),
        on_host.build_interface_hop(balancer_end, client, is_sender=False),
    )
    outbound_hops = (
        on_host.build_container_hop(client, is_sender=True),
        on_host.build_interface_hop(client, balancer_end, is_sender=True),
        *between,
    )
    return_hops = (
        *between[::-1],
        on_host.build_interface_hop(client, balancer_end, is_sender=False),
        on_host.build_container_hop(client, is_sender=False),
    )
    return (
        replace(
            forward, hops=tuple(map(_correct_balancer_hint, (*outbound_hops, virtual, *forward.hops[1:])))
        ),
        replace(back, hops=tuple(map(_correct_balancer_hint, (*back.hops[:-1], virtual, *return_hops)))),
    )


def _correct_balancer_hint(hop: Hop) -> Hop:
    """Replace the advice to `docker restart` the balancer, which is no container, with a restart of the
    engine."""
    useless_command = f"docker restart {BALANCER_NAME}"
    problems = (
        replace(p, fix=format_restart_hint(hop.space.host)) if useless_command in p.fix else p
        for p in hop.problems
    )
    return replace(hop, problems=tuple(problems))
