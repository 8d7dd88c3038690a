"""The hops that a service adds to a path: its name, and the balancer at its virtual address. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

from overweave.core.frozen import frozen
from overweave.overlay.syn_verdicts import judge_name, some
from overweave.remote.facts.containers import ContainerFact
from overweave.remote.facts.swarm.balancer import GET_IPVS, Balancer, path_of
from overweave.remote.facts.swarm.services import Service

from . import on_host
from .ends import End, enter, plain, sandbox_space, switch
from .model import Hop, Kind, Network, Problem, TracedPath

BALANCER = "the balancer"


@frozen
class BalancerSandbox(ContainerFact):
    """It is plugged into the overlay like a container, and has no process."""

    @property
    def sandbox(self) -> str:
        return path_of(self.endpoints[0].network_id)


def restart(host: str) -> str:
    return f"`systemctl restart docker` on {host} recreates it, and stops the containers there"


def name_hop(client: End, service: Service, resolved: Collection[str]) -> Hop:
    network = client.endpoint.network_id
    virtual = service.virtual.get(network)
    verdict = judge_name(resolved, [virtual] if virtual else service.on(network))
    fix = "`fab doctor` shows whether the engines hear each other at port 7946, where they learn names"
    return Hop(
        Kind.NAME,
        sandbox_space(client),
        service.name,
        f"the engine's DNS answers with {'the virtual address' if virtual else 'the addresses of all tasks'}",
        (f"-> {some(resolved)}",) if resolved else (),
        () if verdict.ok else (Problem(verdict.detail, fix),),
    )


def virtual_hop(at: End, service: Service, table: Balancer | None) -> Hop:
    """``table`` is None if the kernel has no IPVS."""
    return Hop(
        Kind.VIRTUAL,
        sandbox_space(at),
        service.virtual[at.endpoint.network_id],
        f"IPVS picks a task for each connection, and sends it on from {at.endpoint.address}",
        (f"mark {table.mark}", f"-> {some(table.targets) or 'no task'}") if table else (),
        tuple(_problems(at, service, table)),
    )


def _problems(at: End, service: Service, table: Balancer | None) -> Iterator[Problem]:
    host, network, space = at.side.host, at.endpoint.network_id, sandbox_space(at)
    virtual, tasks = service.virtual[network], service.on(network)
    if table is None:
        yield Problem(f"the kernel of {host} has no IPVS", GET_IPVS)
        return
    if at.link and virtual not in plain(at.link.addresses):
        fix = enter(space, f"ip address add {virtual}/32 dev {at.link.name}")
        yield Problem(f"{at.link.name} does not have {virtual}", fix if table.mark else restart(host))
    if not table.forwards:
        yield Problem("the namespace forwards no packets", enter(space, "sysctl net.ipv4.ip_forward=1"))
    if not table.mark:
        yield Problem(f"no rule marks packets for {virtual}, so IPVS does not take them", restart(host))
        return
    if stale := table.targets - tasks.keys():
        yield Problem(f"IPVS sends to {some(stale)}, where no task runs", restart(host))
    if lacking := tasks.keys() - table.targets:
        fix = f"`docker service update --force {service.name}` on a manager replaces the tasks"
        yield Problem(f"IPVS does not know {some(tasks[address] for address in lacking)}", fix)


def from_client(
    client: End, at: End, virtual: Hop, network: Network, there: TracedPath, back: TracedPath
) -> tuple[TracedPath, TracedPath]:
    """The paths between the balancer and a task, extended to the client. The balancer is on its host."""
    bridge = switch(client.side, network, client.endpoint)
    between = (
        on_host.port(bridge, client),
        on_host.bridge(bridge, network),
        on_host.port(bridge, at),
        on_host.interface(at, client, first=False),
    )
    out = (on_host.container(client, first=True), on_host.interface(client, at, first=True), *between)
    home = (
        *between[::-1],
        on_host.interface(client, at, first=False),
        on_host.container(client, first=False),
    )
    return (
        replace(there, hops=tuple(map(_without_container, (*out, virtual, *there.hops[1:])))),
        replace(back, hops=tuple(map(_without_container, (*back.hops[:-1], virtual, *home)))),
    )


def _without_container(hop: Hop) -> Hop:
    """`docker restart` can't repair the balancer."""
    wrong = f"docker restart {BALANCER}"
    problems = (replace(p, fix=restart(hop.space.host)) if wrong in p.fix else p for p in hop.problems)
    return replace(hop, problems=tuple(problems))
