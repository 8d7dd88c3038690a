"""Add, remove or replace a server of a store in etcd. Pure.

Engines read the list of servers when they start, so all of them restart, one after the other. Meanwhile every
server on an engine's list must answer: one that doesn't delays the engine's start (46 s, measured).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from overweave.backends.cluster_store import agent_steps, batches, store_agent
from overweave.backends.cluster_store import host as cluster_host
from overweave.backends.cluster_store.docker_service import plan_engine_configuration
from overweave.backends.cluster_store.facts import etcd as etcd_facts
from overweave.backends.cluster_store.facts.etcd import ServerState
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.backends.cluster_store.steps.etcd_servers import AddMember, RemoveMember
from overweave.backends.cluster_store.stores import etcd
from overweave.core.findings import Finding, error
from overweave.core.model import Fleet
from overweave.fleet.interface.advertise import Advertise
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import (
    AwaitLeader,
    Plan,
    RemoveFile,
    RestartEngine,
    Stage,
    Step,
    WriteFile,
    make_plan,
)

from .consul import ServerSetChange, list_servers_after_change, place_servers_on, plan_store_steps_by_host
from .health import Server, StoreCluster

REMOVAL_REASON = "the host is to have no server"
UNSAFE_SERVER_COUNT = 2
"""With two servers both must run: while the engine of one restarts, the other has no quorum."""


def summarize_servers(
    facts: FleetFacts, leader: str, servers: Sequence[tuple[etcd_facts.EtcdMember, ServerState | str]]
) -> StoreCluster:
    """Build the cluster's state from the etcd servers' answers, like `health.summarize_servers`. ``leader``
    is an address with its port."""

    def make_server(member: etcd_facts.EtcdMember, answer: ServerState | str) -> Server:
        """Build an etcd member's status. It is alive only if its ``answer`` is a healthy state, and not an
        error text."""
        host = facts.host_at(member.address.rpartition(":")[0])
        alive = isinstance(answer, ServerState) and answer.healthy
        return Server(host, member.id, member.name, member.address, member.address == leader, True, alive)

    return StoreCluster(leader, tuple(make_server(member, answer) for member, answer in servers))


def check_member_change(fleet: Fleet, cluster: StoreCluster, change: ServerSetChange) -> Iterator[Finding]:
    """Yield the errors that prevent a change of etcd's servers, in addition to
    `consul.check_server_change`."""
    staying = [s for s in cluster.servers if s != change.gone and s.host not in change.remove]
    for server in staying:
        if change.add and not server.alive and server.host not in change.add:
            yield error(
                "servers.dead",
                f"server {server.label} is not alive",
                matters="etcd accepts no new server meanwhile",
                fix=f"`overweave store-replace-server {server.host or server.ip}`",
            )
    if len(list_servers_after_change(fleet, cluster, change)) == UNSAFE_SERVER_COUNT:
        yield error(
            "servers.pair",
            f"{UNSAFE_SERVER_COUNT} servers would be left",
            matters="while the engine of one restarts, the other has no quorum, and engines wait for it",
            fix="add two at once: `overweave store-add-server HOST1,HOST2`"
            if change.add
            else "run `overweave store-replace-server` instead, or `overweave store-add-server` first",
        )


def choose_coordinator_host(cluster: StoreCluster, change: ServerSetChange) -> str:
    """Return the host through whose etcd server members are added and removed: the leader's if it stays, or
    else another running one."""
    staying = [s.host for s in cluster.servers if s.host and s.alive and s.host not in change.remove]
    return cluster.leading if cluster.leading in staying else next(iter(staying), "")


def plan_member_change(facts: FleetFacts, cluster: StoreCluster, change: ServerSetChange) -> Plan:
    """Plan a change to the set of etcd servers. Dead servers are removed before new ones are added, and
    living ones once no engine has them on its list."""
    fleet = place_servers_on(facts.fleet, list_servers_after_change(facts.fleet, cluster, change))
    facts = facts.with_fleet(fleet)
    advertise, _ = choose_advertise_addresses(facts)
    steps = plan_store_steps_by_host(facts)
    coordinator = choose_coordinator_host(cluster, change)
    dead_removals: list[Stage] = []
    live_removals: list[Stage] = []
    if change.gone:
        dead_removals.append(_make_remove_member_stage(coordinator, "its host is gone", change.gone))
    for name in change.remove:
        stages = _plan_server_removal(facts, facts.hosts[name], cluster.of(name), coordinator)
        (live_removals if cluster.is_alive(name) else dead_removals).extend(stages)
    added: list[Stage] = []
    config_writes = {name: [s for s in steps[name] if isinstance(s, WriteFile)] for name in fleet.servers}
    dead = {change.gone, *(s for s in cluster.servers if s.host in change.remove and not s.alive)}
    member_addresses = {s.name or s.host: s.ip for s in cluster.servers if s not in dead}
    for name in change.add:
        server = cluster.of(name)
        if server is None or not server.alive:
            if server is not None and server.name and not store_agent.list_store_volumes(facts.hosts[name]):
                why = "its data are lost, and it can't go on without them"
                dead_removals.append(_make_remove_member_stage(coordinator, why, server))
            member_addresses[name] = advertise[name].address
            join_config = etcd.render_config(
                fleet.store, name=name, servers=member_addresses, joins_existing=True
            )
            added += _plan_server_addition(facts, name, steps[name], coordinator, join_config)
            final_config = cluster_host.render_store_config(facts, advertise, name)
            config_writes[name] = [
                WriteFile(name, "the server has joined", etcd.CONFIG, final_config, join_config)
            ]
    return make_plan(
        *dead_removals,
        *added,
        *_plan_engine_restarts(facts, advertise, cluster),
        *live_removals,
        Stage(
            "lists of servers", tuple(step for write_files in config_writes.values() for step in write_files)
        ),
    )


def _make_remove_member_stage(coordinator: str, why: str, server: Server) -> Stage:
    """Return the plan stage in which the host ``coordinator`` removes a server from etcd's member list."""
    step = RemoveMember(coordinator, why, server.id, server.name, server.address)
    return Stage(f"list without {server.host or server.name}", (step,))


def _plan_server_addition(
    facts: FleetFacts, name: str, steps: Sequence[Step], coordinator: str, join_config: str
) -> list[Stage]:
    """Plan adding an etcd server on the host ``name``, using its deployment ``steps``.

    ``join_config`` is the etcd configuration for its first start. The host ``coordinator`` adds it to the
    member list only once its files are in place, because from then on it counts for the quorum.
    """
    advertise, _ = choose_advertise_addresses(facts)
    start_steps = [step for step in steps if agent_steps.is_store_run_step(step)]
    setup_steps = [s for s in steps if not agent_steps.is_store_run_step(s) and not isinstance(s, WriteFile)]
    write = cluster_host.plan_store_config_write(facts.hosts[name], join_config)
    wait = AwaitLeader(name, "the server must have all data before the next change")
    add = AddMember(
        coordinator, "the other servers must know it before it starts", name, advertise[name].address
    )
    return [
        Stage(f"files of server {name}", (*write, *setup_steps), guarded=True),
        Stage(f"list with {name}", (add,)),
        Stage(f"server {name}", (*start_steps, wait), guarded=True),
        Stage(
            f"gate of server {name}",
            tuple(batches.build_health_gates(facts, advertise, [[name]], registered=False)),
        ),
    ]


def _plan_engine_restarts(
    facts: FleetFacts, advertise: Mapping[str, Advertise], cluster: StoreCluster
) -> list[Stage]:
    """Return the stages that restart the engines in turn with the new server list. The leader's engine
    restarts last, which costs the fewest elections."""
    fleet = facts.fleet
    running = {*fleet.servers, *(s.host for s in cluster.servers if s.alive)}
    order = sorted(fleet.names, key=lambda name: (name in running, name == cluster.leading))
    steps_by_host: dict[str, list[Step]] = {}
    for name in order:
        host = facts.hosts[name]
        certificate = cluster_host.issue_host_certificate(facts, host, advertise[name].address)
        files, restart = plan_engine_configuration(facts, host, advertise, certificate, store_is_new=False)
        if files or restart:
            wait = [AwaitLeader(name, f"{fleet.store.title} restarts with its engine")]
            steps_by_host[name] = [*files, *restart, *(wait if restart and name in running else [])]
    gates = batches.build_health_gates(facts, advertise, [[name] for name in steps_by_host], prove=True)
    stages: list[Stage] = []
    for (name, steps), gate in zip(steps_by_host.items(), gates, strict=True):
        stages.append(Stage(f"engine of {name}", tuple(steps), guarded=True))
        if any(isinstance(step, RestartEngine) for step in steps):
            stages.append(Stage(f"gate of {name}", (gate,)))
    return stages


def _plan_server_removal(
    facts: FleetFacts, host: HostFacts, server: Server | None, coordinator: str
) -> list[Stage]:
    """Plan removing a host's etcd server: first from the member list, through the host ``coordinator``,
    and then from its own host, with its data. Left there, it would exit at each start.

    ``server`` is None if it is no longer a member.
    """
    member_removal = [_make_remove_member_stage(coordinator, REMOVAL_REASON, server)] if server else []
    agent_removal = agent_steps.plan_store_agent_removal(host, REMOVAL_REASON)
    secrets = [s for s in cluster_host.plan_credential_writes(facts, host, None) if isinstance(s, RemoveFile)]
    config = [RemoveFile(host.name, REMOVAL_REASON, etcd.CONFIG)] if host.part(StoreHost).store_config else []
    return [*member_removal, Stage(f"server {host.name}", (*agent_removal, *secrets, *config))]
