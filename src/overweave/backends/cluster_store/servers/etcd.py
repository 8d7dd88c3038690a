"""Add, remove or replace a server of a store in etcd. Pure.

Engines read the list of servers when they start, so all of them restart, one after the other. Meanwhile every
server on an engine's list must answer: one that doesn't delays the engine's start (46 s, measured).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.backends.cluster_store import agent_steps, batches, store_agent
from overweave.backends.cluster_store import host as cluster_host
from overweave.core.findings import Finding, error
from overweave.core.model import Fleet
from overweave.overlay.addresses import Advertise, addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.store import etcd as etcd_facts
from overweave.remote.facts.store.etcd import ServerState
from overweave.remote.steps import (
    AddMember,
    AwaitLeader,
    Plan,
    RemoveFile,
    RemoveMember,
    RestartEngine,
    Stage,
    Step,
    WriteFile,
    make_plan,
)
from overweave.remote.stores import etcd

from .consul import Change, marked, servers_after, store_steps
from .health import Server, StoreCluster

REMOVED = "the host is to have no server"
PAIR = 2
"""With two servers both must run: while the engine of one restarts, the other has no quorum."""


def summarize_servers(
    facts: FleetFacts, leader: str, servers: Sequence[tuple[etcd_facts.EtcdMember, ServerState | str]]
) -> StoreCluster:
    """Like `health.summarize_servers`, from what the servers say. ``leader`` is an address with its port."""

    def server(member: etcd_facts.EtcdMember, answer: ServerState | str) -> Server:
        host = facts.host_at(member.address.rpartition(":")[0])
        alive = isinstance(answer, ServerState) and answer.healthy
        return Server(host, member.id, member.name, member.address, member.address == leader, True, alive)

    return StoreCluster(leader, tuple(server(member, answer) for member, answer in servers))


def findings(fleet: Fleet, cluster: StoreCluster, change: Change) -> Iterator[Finding]:
    """What prevents the change, in addition to `consul.findings`."""
    stay = [s for s in cluster.servers if s != change.gone and s.host not in change.remove]
    for server in stay:
        if change.add and not server.alive and server.host not in change.add:
            yield error(
                "servers.dead",
                f"server {server.label} is not alive",
                matters="etcd accepts no new server meanwhile",
                fix=f"`fab store-replace-server {server.host or server.ip}`",
            )
    if len(servers_after(fleet, cluster, change)) == PAIR:
        yield error(
            "servers.pair",
            f"{PAIR} servers would be left",
            matters="while the engine of one restarts, the other has no quorum, and engines wait for it",
            fix="add two at once: `fab store-add-server HOST1,HOST2`"
            if change.add
            else "run `fab store-replace-server` instead, or `fab store-add-server` first",
        )


def host_to_ask(cluster: StoreCluster, change: Change) -> str:
    """The host whose server makes the change: the leader's, if it stays."""
    stay = [s.host for s in cluster.servers if s.host and s.alive and s.host not in change.remove]
    return cluster.leading if cluster.leading in stay else next(iter(stay), "")


def plan(facts: FleetFacts, cluster: StoreCluster, change: Change) -> Plan:
    """Removes dead servers before new ones are added, and living ones once no engine has them on its list."""
    fleet = marked(facts.fleet, servers_after(facts.fleet, cluster, change))
    facts = facts.with_fleet(fleet)
    advertise, _ = addresses(facts)
    steps = store_steps(facts)
    via = host_to_ask(cluster, change)
    first: list[Stage] = []
    last: list[Stage] = []
    if change.gone:
        first.append(_off_list(via, "its host is gone", change.gone))
    for name in change.remove:
        stages = _remove_stages(facts, facts.hosts[name], cluster.of(name), via)
        (last if cluster.is_alive(name) else first).extend(stages)
    added: list[Stage] = []
    lists = {name: [s for s in steps[name] if isinstance(s, WriteFile)] for name in fleet.servers}
    dead = {change.gone, *(s for s in cluster.servers if s.host in change.remove and not s.alive)}
    known = {s.name or s.host: s.ip for s in cluster.servers if s not in dead}
    for name in change.add:
        server = cluster.of(name)
        if server is None or not server.alive:
            if server is not None and server.name and not store_agent.store_volumes(facts.hosts[name]):
                why = "its data are lost, and it can't go on without them"
                first.append(_off_list(via, why, server))
            known[name] = advertise[name].address
            joining = etcd.config(fleet.store, name=name, servers=known, joins=True)
            added += _add_stages(facts, name, steps[name], via, joining)
            joined = cluster_host.store_config(facts, advertise, name)
            lists[name] = [WriteFile(name, "the server has joined", etcd.CONFIG, joined, joining)]
    return make_plan(
        *first,
        *added,
        *_engine_stages(facts, advertise, cluster),
        *last,
        Stage("lists of servers", tuple(step for write_files in lists.values() for step in write_files)),
    )


def _off_list(via: str, why: str, server: Server) -> Stage:
    step = RemoveMember(via, why, server.id, server.name, server.address)
    return Stage(f"list without {server.host or server.name}", (step,))


def _add_stages(facts: FleetFacts, name: str, steps: Sequence[Step], via: str, joining: str) -> list[Stage]:
    """Everything is in place before the server goes on the list: from then on it counts for the quorum."""
    advertise, _ = addresses(facts)
    runs = [step for step in steps if agent_steps.runs_store(step)]
    others = [s for s in steps if not agent_steps.runs_store(s) and not isinstance(s, WriteFile)]
    write = cluster_host.write_store_config(facts.hosts[name], joining)
    wait = AwaitLeader(name, "the server must have all data before the next change")
    add = AddMember(via, "the other servers must know it before it starts", name, advertise[name].address)
    return [
        Stage(f"files of server {name}", (*write, *others), guarded=True),
        Stage(f"list with {name}", (add,)),
        Stage(f"server {name}", (*runs, wait), guarded=True),
        Stage(
            f"gate of server {name}",
            tuple(batches.health_gates(facts, advertise, [[name]], registered=False)),
        ),
    ]


def _engine_stages(
    facts: FleetFacts, advertise: Mapping[str, Advertise], cluster: StoreCluster
) -> list[Stage]:
    """The leader's engine restarts last, which costs the fewest elections."""
    fleet = facts.fleet
    servers = [advertise[name].address for name in fleet.servers]
    running = {*fleet.servers, *(s.host for s in cluster.servers if s.alive)}
    order = sorted(fleet.names, key=lambda name: (name in running, name == cluster.leading))
    parts: dict[str, list[Step]] = {}
    for name in order:
        host = facts.hosts[name]
        certificate = cluster_host.certificate(facts, host, advertise[name].address)
        wanted = cluster_host.flags(fleet, servers, advertise[name])
        files, restart = cluster_host.configure(
            host, wanted, facts, advertise[name], certificate, store_is_new=False
        )
        if files or restart:
            wait = [AwaitLeader(name, f"{fleet.store.title} restarts with its engine")]
            parts[name] = [*files, *restart, *(wait if restart and name in running else [])]
    gates = batches.health_gates(facts, advertise, [[name] for name in parts], prove=True)
    stages: list[Stage] = []
    for (name, steps), gate in zip(parts.items(), gates, strict=True):
        stages.append(Stage(f"engine of {name}", tuple(steps), guarded=True))
        if any(isinstance(step, RestartEngine) for step in steps):
            stages.append(Stage(f"gate of {name}", (gate,)))
    return stages


def _remove_stages(facts: FleetFacts, host: HostFacts, server: Server | None, via: str) -> list[Stage]:
    """First off the list, then its data: a server that is off the list exits at each start."""
    off = [_off_list(via, REMOVED, server)] if server else []
    away = agent_steps.remove(host, REMOVED)
    secrets = [s for s in cluster_host.write_credentials(facts, host, None) if isinstance(s, RemoveFile)]
    config = [RemoveFile(host.name, REMOVED, etcd.CONFIG)] if host.store_config else []
    return [*off, Stage(f"server {host.name}", (*away, *secrets, *config))]
