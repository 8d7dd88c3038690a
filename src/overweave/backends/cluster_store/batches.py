"""Restart engines in batches, with a health gate after each. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.agent.model.members import list_members
from overweave.core.model import Batch, Fleet
from overweave.fleet.interface.advertise import Advertise
from overweave.network.engines.restarts import list_user_containers
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import AwaitLeader, PassGate, Stage, Step

from . import agent_steps
from . import host as cluster_host

Limit = tuple[frozenset[str], int]
"""Some hosts, and how many of them a batch may have: a minority of the store's servers, and one host of a
project's cluster."""


def plan_batched_restarts(
    facts: FleetFacts,
    advertise: Mapping[str, Advertise],
    engine_steps: Sequence[Step],
    batch: Batch,
    *,
    already_restarted: list[str],
) -> list[Stage]:
    """Split ``engine_steps``, which restart the Docker engines, into batches of hosts, and return them as
    plan stages with a health check after each batch.

    ``already_restarted`` are store hosts whose engines restarted earlier in the plan. They get a health
    check of their own, unless they fit into one batch with all the other hosts.
    """
    hosts = list(dict.fromkeys(step.host for step in engine_steps))
    # Nobody reaches a host at its new address before its restart, so no other gate could be passed.
    hosts.sort(key=lambda name: facts.hosts[name].advertised in ("", advertise[name].address))
    size = batch.size(len(facts.fleet.hosts))
    servers = agent_steps.find_stopping_servers(facts.fleet, facts.hosts, engine_steps)
    limits = [(servers, max(1, (len(servers) - 1) // 2)), *((own, 1) for own in _list_cluster_hosts(facts))]
    host_batches = _split_into_batches(hosts, size, limits)
    if len(host_batches) <= 1 and _fits_batch([*already_restarted, *hosts], size, limits[1:]):
        groups = [already_restarted + hosts] if already_restarted or hosts else []
        gates = build_health_gates(facts, advertise, groups)
        restarts = Stage("engines", tuple(engine_steps), guarded=True)
        return [restarts, Stage("gate", tuple(gates))]
    groups = [already_restarted, *host_batches] if already_restarted else host_batches
    gates = build_health_gates(facts, advertise, groups, prove=True)
    stages = []
    for number, (batch_hosts, gate) in enumerate(zip(groups, gates, strict=True), 1):
        steps = tuple(step for step in engine_steps if step.host in batch_hosts)
        title = f"batch {number} of {len(groups)}"
        stages += [Stage(f"engines, {title}", steps, guarded=True), Stage(f"gate of {title}", (gate,))]
    return stages


def _list_cluster_hosts(facts: FleetFacts) -> list[frozenset[str]]:
    """Return the hosts of each set of members in the projects."""
    return [
        frozenset(host for _, host in list_members(placement, services))
        for placement in facts.placements.values()
        if not placement["is_down"]
        for services in placement["members"]
    ]


def _fits_batch(hosts: Sequence[str], size: int, limits: Sequence[Limit]) -> bool:
    return len(hosts) <= size and all(len(group.intersection(hosts)) <= most for group, most in limits)


def _split_into_batches(hosts: Sequence[str], size: int, limits: Sequence[Limit]) -> list[list[str]]:
    """Split the hosts into batches of ``size`` that keep the ``limits``."""
    batches: list[list[str]] = []
    for host in hosts:
        for batch in batches:
            if _fits_batch([*batch, host], size, limits):
                batch.append(host)
                break
        else:
            batches.append([host])
    return batches


def build_health_gates(
    facts: FleetFacts,
    advertise: Mapping[str, Advertise],
    groups: Sequence[Sequence[str]],
    *,
    registered: bool = True,
    prove: bool = False,
) -> Iterator[PassGate]:
    """Yield a health check step for each group of hosts. The groups restart one after the other.

    With ``registered``, the engines must also be listed in the store and see each other by gossip. With
    ``prove``, container connectivity is tested too, if all hosts have the network.
    """
    names = facts.fleet.names
    prove = prove and all(facts.hosts[name].network(facts.fleet.network.name) for name in names)
    pending_hosts = [name for group in groups for name in group]
    for group in groups:
        pending_hosts = pending_hosts[len(group) :]
        nodes, gossip = {}, {}
        if registered:
            nodes = {name: advertise[name].node for name in group}
            # Engines without flags can't gossip yet. All others must see the group, and be seen by it. Until
            # its own turn, an engine gossips at its present address.
            gossip = {
                name: str(facts.views[name].address) if name in pending_hosts else advertise[name].address
                for name in names
                if name not in pending_hosts or name in facts.views
            }
        containers = {
            name: list_user_containers(facts.engines[name]) for name in group if name in facts.engines
        }
        yield PassGate("", "engines restart", tuple(group), nodes, gossip, containers, prove=prove)


def order_engine_and_store_steps(
    host: HostFacts, restart_steps: Sequence[Step], store_steps: Sequence[Step]
) -> list[Step]:
    """Return a host's steps for restarting Docker and for starting the store: the store first if the host
    has other containers, and Docker first otherwise.

    A starting engine waits 60 s for its store, and then goes on without its overlay containers (measured).
    Without containers, restarting Docker first saves starting the store twice.
    """
    return (
        [*store_steps, *restart_steps]
        if cluster_host.has_non_store_containers(host)
        else [*restart_steps, *store_steps]
    )


def plan_serial_server_restarts(fleet: Fleet, restarts: Sequence[Step]) -> list[Stage]:
    """Return the stages that restart the engines of the store's hosts one by one, so that most of its servers
    always run."""
    title = "engine of the store"
    if len(fleet.servers) == 1:
        return [Stage(title, tuple(restarts), guarded=True)]
    why = f"{fleet.store.title} restarts with its engine"
    hosts = dict.fromkeys(step.host for step in restarts)
    return [
        Stage(title, (*(s for s in restarts if s.host == host), AwaitLeader(host, why)), guarded=True)
        for host in hosts
    ]
