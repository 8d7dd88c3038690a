"""Recover from a quorum that is lost for good: one server goes on alone, the others start afresh. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.backends.cluster_store import agent_steps, store_agent
from overweave.core.findings import Finding, error, warning
from overweave.core.model import Fleet
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    AwaitAgent,
    AwaitLeader,
    ForgetQuorum,
    Plan,
    RecoverQuorum,
    Stage,
    Step,
    WriteFile,
    make_plan,
    some,
)
from overweave.remote.stores import consul

from .consul import gate, marked, store_steps, topology
from .health import StoreCluster, counted, needed


def findings(facts: FleetFacts, cluster: StoreCluster, host: str) -> list[Finding]:
    """Errors prevent the recovery. ``cluster`` is what the server on ``host`` has on disk."""
    fleet = facts.fleet
    if blocked := list(topology(facts)):
        return blocked
    return [
        *_has_quorum(fleet, cluster),
        *_unfit_server(fleet, cluster, host),
        *_other_servers(fleet, cluster),
    ]


def plan(facts: FleetFacts, cluster: StoreCluster, host: str) -> Plan:
    """The other servers drop their data before this one leads, so that no second leader can arise. Then they
    start as new servers and copy everything from it."""
    fleet = facts.fleet
    survivor = cluster.of(host)
    assert survivor is not None
    run_as = fleet.store.run_as
    servers = [server.host for server in cluster.servers if server.host]
    others = [name for name in servers if name != host]
    steps = store_steps(facts.with_fleet(marked(facts.fleet, servers)))
    forget: list[Step] = []
    rejoin: list[Step] = []
    for name in others:
        if not facts.hosts[name].running:
            continue
        if store_agent.find_part(facts.hosts[name]) is not None:
            forget.append(ForgetQuorum(name, "with its old data it could become a second leader", run_as))
        run: list[Step] = [step for step in steps[name] if not agent_steps.starts_again(step)]
        if not any(map(agent_steps.runs_store, run)):
            run.append(agent_steps.start(name, "it starts as a new server", fleet.store.run_as))
        wait = AwaitAgent(name, "a server is of no use until it votes", (host,), votes=True)
        rejoin += [*run, wait]
    back = list(dict.fromkeys(step.host for step in rejoin))
    # A single server has no list to give. The next server that is added brings it.
    rest = [name for name in fleet.names if name not in others and len(servers) > 1]
    lists = [step for name in rest for step in steps[name] if isinstance(step, WriteFile)]
    why = f"too few of the {len(cluster.voters)} servers are left for a quorum"
    recover = RecoverQuorum(host, why, survivor.id, survivor.address, run_as)
    return make_plan(
        Stage("old servers", tuple(forget)),
        Stage("recovery", (recover, AwaitLeader(host, "it must lead alone"))),
        Stage("servers again", tuple(rejoin)),
        gate(facts, back, "gate of servers"),
        Stage("lists of servers", tuple(lists)),
    )


def _has_quorum(fleet: Fleet, cluster: StoreCluster) -> Iterator[Finding]:
    if cluster.leader:
        yield error(
            "recover.leader",
            f"the store has a leader, {cluster.leader}: the quorum is not lost",
            fix="to replace a server that is gone: `fab store-replace-server HOST --dead`",
        )
    elif cluster.voters and sum(s.alive for s in cluster.voters) >= needed(len(cluster.voters)):
        yield error(
            "recover.alive",
            f"enough servers are alive for a quorum: {counted(cluster.voters)}",
            matters="they elect a leader by themselves within seconds",
            fix=f"see `fab store-status`; if it shows no leader, `{fleet.store.logs}` on a server says why",
        )


def _unfit_server(fleet: Fleet, cluster: StoreCluster, host: str) -> Iterator[Finding]:
    server = cluster.of(host)
    if server is None or not server.alive:
        left = some(s.host for s in cluster.servers if s.host and s.alive)
        yield error(
            "recover.server",
            "no server of the store answers on this host",
            host=host,
            matters="the recovery needs the data of a server that answers",
            fix=f"name a host whose server answers: {left}"
            if left
            else f"start it: `{fleet.store.start}`; or `fab store-restore FILE`",
        )
        return
    for other in cluster.servers:
        if server.raft and other.raft and other.raft.last_index > server.raft.last_index:
            yield error(
                "recover.newer",
                f"{other.host} has newer data: index {other.raft.last_index}, and {server.raft.last_index} "
                "here",
                host=host,
                matters="what only that server has would be lost",
                fix=f"--from {other.host}",
            )


def _other_servers(fleet: Fleet, cluster: StoreCluster) -> Iterator[Finding]:
    data = f"volume {consul.VOLUME}" if fleet.store.in_engine else f"folder {consul.DATA}"
    for server in cluster.servers:
        if server.alive and not server.host:
            yield error(
                "recover.elsewhere",
                f"server {server.label} is alive, and not on one of the hosts given",
                matters="together with another old server it could elect a second leader",
                fix="name its host, too",
            )
        elif not server.host:
            yield warning(
                "recover.gone",
                f"server {server.label} is treated as gone for good",
                matters="if two old servers came back, they could elect a second leader and split the fleet",
                fix=f"never start it again with its {data}",
            )
