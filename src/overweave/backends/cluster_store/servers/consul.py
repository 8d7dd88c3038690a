"""Add, remove or replace a server of the store: the plan, and what prevents it. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.backends.cluster_store import backup_timer
from overweave.backends.cluster_store.deploy import start_store
from overweave.backends.cluster_store.preflight import store as store_checks
from overweave.core.findings import Finding, error, refusals, warning
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay.addresses import addresses
from overweave.overlay.roles import spread
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    AwaitAgent,
    AwaitLeader,
    GrantAccess,
    PassGate,
    Plan,
    RemoveFile,
    RemovePeer,
    RetireServer,
    Stage,
    Step,
    WriteFile,
    WriteSecret,
    make_plan,
    some,
)
from overweave.remote.stores import consul

from .health import Server, StoreCluster, counted, needed

FILES = (WriteFile, WriteSecret, RemoveFile)
RECOVER = "`fab store-recover-quorum --from HOST`"
DEPLOY_FIRST = "run `fab deploy-overlay` first"
OF_ETCD = "`fab destroy-overlay`, `fab deploy-overlay`, then `fab store-restore FILE`"
FEWEST = 2
"""Servers of a store with an agent on every host; a single server is run in another way."""


@frozen
class Change:
    """Hosts of the fleet that get a server, and those that lose theirs. ``gone``: a server to remove whose
    host has left the fleet."""

    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()
    gone: Server | None = None


def marked(fleet: Fleet, servers: Sequence[str]) -> Fleet:
    """The fleet with its servers on these hosts, whatever its inventory says."""
    return replace(fleet, hosts=tuple(replace(host, store=host.name in servers) for host in fleet.hosts))


def servers_after(fleet: Fleet, cluster: StoreCluster, change: Change) -> tuple[str, ...]:
    now = {server.host for server in cluster.servers}
    return tuple(n for n in fleet.names if n in (now | {*change.add}) - {*change.remove})


def findings(facts: FleetFacts, cluster: StoreCluster, change: Change) -> list[Finding]:
    """Errors prevent the change."""
    in_etcd = facts.fleet.store.in_etcd
    if blocked := [*([] if in_etcd else topology(facts)), *led(cluster, OF_ETCD if in_etcd else RECOVER)]:
        return blocked
    if strange := [*_strangers(cluster, change), *_unfit_hosts(facts, change)]:
        return strange
    numbers = [*_too_few(facts.fleet, cluster, change)]
    if refusals(numbers):
        return numbers
    wanted = facts.with_fleet(marked(facts.fleet, servers_after(facts.fleet, cluster, change)))
    name_clashes = (finding for finding in store_checks.place(wanted) if finding.check == "store.name")
    return [*numbers, *name_clashes, *_undeployed_changes(wanted, change)]


def plan(facts: FleetFacts, cluster: StoreCluster, change: Change) -> Plan:
    """Removes dead servers first, then adds the new ones, then removes living ones, so that the number of
    living servers never drops below what it must. The other hosts only get a new list of servers."""
    wanted = servers_after(facts.fleet, cluster, change)
    fleet = marked(facts.fleet, wanted)
    facts = facts.with_fleet(fleet)
    steps = store_steps(facts)
    staying = tuple(n for n in wanted if cluster.is_alive(n))
    at = next((n for n in staying if n == cluster.leading), next(iter(staying), ""))
    first: list[Stage] = []
    if gone := change.gone:
        why = "its host is gone"
        first.append(Stage("dead server", (RemovePeer(at, why, gone.id, gone.name, gone.address),)))
    last: list[Stage] = []
    for name in change.remove:
        stages = _remove_stages(facts, cluster, name, steps[name], staying)
        (last if cluster.is_alive(name) else first).extend(stages)
    added = [
        stage for name in change.add for stage in _add_stages(facts, cluster, name, steps[name], staying)
    ]
    lists = [
        step for name in fleet.names if name not in (*change.add, *change.remove) for step in steps[name]
    ]
    backups = [
        step for name in fleet.names for step in backup_timer.update(fleet, name, facts.hosts[name].backup)
    ]
    return make_plan(
        *first, *added, Stage("lists of servers", tuple(lists)), *last, Stage("backups", tuple(backups))
    )


def store_steps(facts: FleetFacts) -> dict[str, list[Step]]:
    """What a deployment would do to the store on each host, without the waits."""
    steps: dict[str, list[Step]] = {name: [] for name in facts.fleet.names}
    for step in start_store(facts).steps:
        if not isinstance(step, AwaitLeader | GrantAccess):
            steps[step.host].append(step)
    return steps


def gate(facts: FleetFacts, hosts: Sequence[str], title: str) -> Stage:
    """Waits until the engines are registered again; if they aren't, the changes to these hosts are undone."""
    advertise, _ = addresses(facts)
    nodes = {name: advertise[name].node for name in hosts}
    why = "its engine needs its agent" if len(hosts) == 1 else "their engines need their agents"
    return Stage(title, (PassGate("", why, tuple(hosts), nodes, {}, {}),) if hosts else ())


def gated(facts: FleetFacts, name: str, *steps: Step) -> list[Stage]:
    return [Stage(f"server {name}", steps, guarded=True), gate(facts, (name,), f"gate of {name}")]


def _add_stages(
    facts: FleetFacts, cluster: StoreCluster, name: str, steps: Sequence[Step], staying: Sequence[str]
) -> list[Stage]:
    server = cluster.of(name)
    if not steps and server is not None and server.voter and server.alive:
        return []
    others = tuple(n for n in staying if n != name)
    wait = AwaitAgent(name, "a server is of no use until it votes", others, votes=True)
    return gated(facts, name, *steps, wait)


def _remove_stages(
    facts: FleetFacts, cluster: StoreCluster, name: str, steps: Sequence[Step], staying: Sequence[str]
) -> list[Stage]:
    server = cluster.of(name)
    if server is None and not steps:
        return []
    agent = cluster.agents.get(name)
    agent_name = server.name if server else agent.name if agent else ""
    others = tuple(n for n in staying if n != name)
    # The settings first, so that a restart in between doesn't make it a server again.
    files = [step for step in steps if isinstance(step, FILES)]
    why, run_as = "the host is to have no server", facts.fleet.store.run_as
    retire = RetireServer(name, why, server.id if server else "", agent_name, others, run_as)
    rest = [step for step in steps if not isinstance(step, FILES)]
    return gated(facts, name, *files, retire, *rest, AwaitAgent(name, "its engine needs an agent", others))


def topology(facts: FleetFacts) -> Iterator[Finding]:
    if any(consul.servers_of(host.store_config) for host in facts.hosts.values()):
        return
    yield error(
        "servers.topology",
        "these hosts have no store with several servers",
        matters="with a single server, engines use its address, and must restart to use another one",
        fix="set `store: servers: 3` in the inventory and run `fab deploy-overlay`",
    )


def led(cluster: StoreCluster, gone: str = RECOVER) -> Iterator[Finding]:
    """``gone``: what to do if the servers are gone for good."""
    if cluster.leader:
        return
    voters = f": {counted(cluster.voters)}" if cluster.voters else ""
    yield error(
        "servers.leader",
        f"the store has no leader{voters}",
        matters="without a leader, the set of voters can't change",
        fix=f"bring the servers back; if they are gone for good: {gone}",
    )


def _strangers(cluster: StoreCluster, change: Change) -> Iterator[Finding]:
    for server in cluster.servers:
        if not server.host and server != change.gone:
            state = "alive" if server.alive else "not alive"
            yield error(
                "servers.elsewhere",
                f"server {server.label} is not on one of the hosts given, and is {state}",
                matters="the other hosts would lose it from their lists of servers",
                fix="name its host, too"
                if server.alive
                else "name its host, too; if the host is gone: `fab store-remove-server HOST --dead`",
            )


def _unfit_hosts(facts: FleetFacts, change: Change) -> Iterator[Finding]:
    for name in (*change.add, *change.remove):
        host = facts.hosts[name]
        if not host.running:
            fix = "start it: `systemctl start docker`; if the host is gone for good, add --dead"
            yield error("servers.engine", "the engine is not running", fix=fix, host=name)
        elif not isinstance(host.unit, Unit) or not host.advertised:
            yield error(
                "servers.engine", "the host is not part of the overlay yet", fix=DEPLOY_FIRST, host=name
            )


def _too_few(fleet: Fleet, cluster: StoreCluster, change: Change) -> Iterator[Finding]:
    after = servers_after(fleet, cluster, change)
    alive = sum((server := cluster.of(n)) is None or server.alive for n in after)
    if len(after) < (1 if fleet.store.in_etcd else FEWEST):
        yield error(
            "servers.fewest",
            f"{len(after)} server{'s' * (len(after) != 1)} would be left",
            matters="the store would be lost, and all its networks with it"
            if fleet.store.in_etcd
            else "a store with an agent on every host needs at least two",
            fix="move the server to another host: `fab store-replace-server HOST --by OTHER`",
        )
        return
    if alive < needed(len(after)):
        yield error(
            "servers.quorum",
            f"{len(after)} servers would be left, {alive} alive, {needed(len(after))} needed",
            matters="the store would have no leader",
            fix="bring the dead servers back, or replace them first: `fab store-replace-server HOST`",
        )
        return
    for server in cluster.dead:
        if server.host in after:
            yield warning(
                "servers.dead",
                f"server {server.label} is not alive",
                matters=counted(cluster.voters),
                fix=f"`fab store-replace-server {server.host}`",
            )
    yield from store_checks.quorum(len(after))


def _undeployed_changes(wanted: FleetFacts, change: Change) -> Iterator[Finding]:
    """Differences from the inventory that a deployment has to resolve first."""
    for name, steps in store_steps(wanted).items():
        others = [step for step in steps if not isinstance(step, FILES)]
        if others and name not in (*change.add, *change.remove):
            seen = f"the store on this host differs from the inventory: {some(map(str, others))}"
            yield error("servers.differs", seen, fix=DEPLOY_FIRST, host=name)


def servers_left(cluster: StoreCluster, remove: str, gone: Server | None) -> int:
    """How many of today's servers are left without these."""
    return sum(server != gone and (not remove or server.host != remove) for server in cluster.servers)


def best_host(facts: FleetFacts, cluster: StoreCluster, without: str) -> str:
    """The host that a deployment would choose for the next server, "" if no host can run one."""
    stay = [server.host for server in cluster.servers if server.host and server.host != without]
    able = {
        name for name, host in facts.hosts.items() if name != without and host.running and host.advertised
    }
    hosts = [host for host in facts.fleet.hosts if host.name in {*stay, *able}]
    return next(iter(spread(hosts, stay, 1)), "")


def inventory_needs(fleet: Fleet, servers: Sequence[str]) -> str:
    """What to write into the inventory so that the next deployment keeps these servers; "" for nothing.

    ``fleet`` is as the inventory describes it.
    """
    marks = [host.name for host in fleet.hosts if host.store]
    count = fleet.store.servers or 0
    keep = marks or [name for name in fleet.names if name in servers]
    would = {*keep, *spread(fleet.hosts, keep, count - len(keep))}
    if would == {*servers}:
        return ""
    parts = []
    if marks:
        parts.append(f"set `store: true` for {', '.join(servers)} and for no other host")
    if count and count != len(servers):
        parts.append(f"remove `servers: {count}` under `store:`")
    return "change the inventory, or the next deployment undoes this: " + "; ".join(parts)
