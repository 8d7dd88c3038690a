"""Restart engines in batches, with a health gate after each. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.core.model import Batch, Fleet
from overweave.overlay.addresses import Advertise
from overweave.overlay.network import users_containers
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import AwaitLeader, PassGate, Stage, Step

from . import agent_steps
from . import host as cluster_host


def in_batches(
    facts: FleetFacts,
    advertise: Mapping[str, Advertise],
    engines: Sequence[Step],
    batch: Batch,
    *,
    first: list[str],
) -> list[Stage]:
    """The restarts, with a gate after each batch. ``first``: hosts of the store, whose engines have already
    restarted. If there is only one batch they share its gate, otherwise they have their own."""
    hosts = list(dict.fromkeys(step.host for step in engines))
    # Nobody reaches a host at its new address before its restart, so no other gate could be passed.
    hosts.sort(key=lambda name: facts.hosts[name].advertised in ("", advertise[name].address))
    size = batch.size(len(facts.fleet.hosts))
    parts = _split(hosts, size, agent_steps.stopping(facts.fleet, facts.hosts, engines))
    if len(parts) <= 1 and size >= len(hosts) + len(first):
        groups = [first + hosts] if first or hosts else []
        gates = health_gates(facts, advertise, groups)
        restarts = Stage("engines", tuple(engines), guarded=True)
        return [restarts, Stage("gate", tuple(gates))]
    groups = [first, *parts] if first else parts
    gates = health_gates(facts, advertise, groups, prove=True)
    stages = []
    for number, (part, gate) in enumerate(zip(groups, gates, strict=True), 1):
        steps = tuple(step for step in engines if step.host in part)
        title = f"batch {number} of {len(groups)}"
        stages += [Stage(f"engines, {title}", steps, guarded=True), Stage(f"gate of {title}", (gate,))]
    return stages


def _split(hosts: Sequence[str], size: int, servers: frozenset[str]) -> list[list[str]]:
    """Batches of ``size``, with no more than a minority of the store's servers in each."""
    few = max(1, (len(servers) - 1) // 2)
    parts: list[list[str]] = []
    for host in hosts:
        for part in parts:
            if len(part) < size and (host not in servers or len(servers.intersection(part)) < few):
                part.append(host)
                break
        else:
            parts.append([host])
    return parts


def health_gates(
    facts: FleetFacts,
    advertise: Mapping[str, Advertise],
    groups: Sequence[Sequence[str]],
    *,
    registered: bool = True,
    prove: bool = False,
) -> Iterator[PassGate]:
    """A gate for each group of hosts that restart one after the other."""
    names = facts.fleet.names
    prove = prove and all(facts.hosts[name].network(facts.fleet.network.name) for name in names)
    later = [name for group in groups for name in group]
    for group in groups:
        later = later[len(group) :]
        nodes, gossip = {}, {}
        if registered:
            nodes = {name: advertise[name].node for name in group}
            # Engines without flags can't gossip yet. All others must see the group, and be seen by it. Until
            # its own turn, an engine gossips at its present address.
            gossip = {
                name: str(facts.views[name].address) if name in later else advertise[name].address
                for name in names
                if name not in later or name in facts.views
            }
        containers = {name: users_containers(facts.engines[name]) for name in group if name in facts.engines}
        yield PassGate("", "engines restart", tuple(group), nodes, gossip, containers, prove=prove)


def in_order(host: HostFacts, restart: Sequence[Step], run: Sequence[Step]) -> list[Step]:
    """The restart of the engine and the start of the store, in the better order.

    An engine that starts waits 60 s for its store, and then goes on without the containers on an overlay
    (measured). So the store starts first if the host has containers. Otherwise it starts after the engine,
    and only once.
    """
    return [*run, *restart] if cluster_host.has_containers(host) else [*restart, *run]


def one_by_one(fleet: Fleet, restarts: Sequence[Step]) -> list[Stage]:
    """Restart the engines of the store's hosts one by one, so that most of its servers always run."""
    title = "engine of the store"
    if len(fleet.servers) == 1:
        return [Stage(title, tuple(restarts), guarded=True)]
    why = f"{fleet.store.title} restarts with its engine"
    hosts = dict.fromkeys(step.host for step in restarts)
    return [
        Stage(title, (*(s for s in restarts if s.host == host), AwaitLeader(host, why)), guarded=True)
        for host in hosts
    ]
