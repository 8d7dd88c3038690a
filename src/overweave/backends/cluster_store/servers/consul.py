"""Add, remove or replace a server of the store: the plan, and what prevents it. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from overweave.backends.cluster_store import backup_timer
from overweave.backends.cluster_store.deploy import plan_store_start
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.backends.cluster_store.preflight import store as store_checks
from overweave.backends.cluster_store.steps.consul_servers import AwaitAgent, RemovePeer, RetireServer
from overweave.backends.cluster_store.steps.store_keys import GrantAccess
from overweave.backends.cluster_store.stores import consul
from overweave.core.findings import Finding, error, findings_to_refusals, warning
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.network.planning.roles import pick_hosts_across_zones
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import (
    AwaitLeader,
    PassGate,
    Plan,
    RemoveFile,
    Stage,
    Step,
    WriteFile,
    WriteSecret,
    abbreviate_names,
    make_plan,
)

from .health import Server, StoreCluster, compute_quorum_size, format_server_counts

FILE_STEP_TYPES = (WriteFile, WriteSecret, RemoveFile)
CONSUL_RECOVERY_HINT = "`overweave store-recover-quorum --from HOST`"
DEPLOY_FIRST = "run `overweave deploy-overlay` first"
ETCD_RECOVERY_HINT = (
    "`overweave destroy-overlay`, `overweave deploy-overlay`, then `overweave store-restore FILE`"
)
MIN_SERVERS = 2
"""The minimum number of servers in a store with an agent on every host; a single server is run in another
way."""


@frozen
class ServerSetChange:
    """A change to which hosts run a server of the cluster store.

    - ``add``, ``remove``: the fleet's hosts that gain or lose a server.
    - ``gone``: a server to remove whose host is no longer in the fleet.
    """

    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()
    gone: Server | None = None


def place_servers_on(fleet: Fleet, servers: Sequence[str]) -> Fleet:
    """Return the fleet with its servers on these hosts, whatever its inventory says."""
    return replace(fleet, hosts=tuple(replace(host, store=host.name in servers) for host in fleet.hosts))


def list_servers_after_change(
    fleet: Fleet, cluster: StoreCluster, change: ServerSetChange
) -> tuple[str, ...]:
    """Return the hosts that will run a store server once the change is applied."""
    current_hosts = {server.host for server in cluster.servers}
    return tuple(n for n in fleet.names if n in (current_hosts | {*change.add}) - {*change.remove})


def check_server_change(facts: FleetFacts, cluster: StoreCluster, change: ServerSetChange) -> list[Finding]:
    """Check the preconditions for changing the set of servers. Errors prevent the change."""
    in_etcd = facts.fleet.store.is_etcd
    if blocked := [
        *([] if in_etcd else check_multi_server_store(facts)),
        *check_has_leader(cluster, ETCD_RECOVERY_HINT if in_etcd else CONSUL_RECOVERY_HINT),
    ]:
        return blocked
    if host_findings := [
        *_check_servers_in_fleet(cluster, change),
        *_check_changed_hosts_ready(facts, change),
    ]:
        return host_findings
    count_findings = [*_check_remaining_servers(facts.fleet, cluster, change)]
    if findings_to_refusals(count_findings):
        return count_findings
    wanted_facts = facts.with_fleet(
        place_servers_on(facts.fleet, list_servers_after_change(facts.fleet, cluster, change))
    )
    name_clashes = (
        finding
        for finding in store_checks.check_store_placement(wanted_facts)
        if finding.check == "store.name"
    )
    return [*count_findings, *name_clashes, *_check_undeployed_changes(wanted_facts, change)]


def plan_server_change(facts: FleetFacts, cluster: StoreCluster, change: ServerSetChange) -> Plan:
    """Plan a change to the set of Consul servers.

    Dead servers are removed first, then the new ones are added, then living ones are removed, so that enough
    servers are always alive. The other hosts only get a new list of servers.
    """
    wanted = list_servers_after_change(facts.fleet, cluster, change)
    fleet = place_servers_on(facts.fleet, wanted)
    facts = facts.with_fleet(fleet)
    steps = plan_store_steps_by_host(facts)
    staying = tuple(n for n in wanted if cluster.is_alive(n))
    coordinator = next((n for n in staying if n == cluster.leading), next(iter(staying), ""))
    dead_removals: list[Stage] = []
    if gone := change.gone:
        why = "its host is gone"
        dead_removals.append(
            Stage("dead server", (RemovePeer(coordinator, why, gone.id, gone.name, gone.address),))
        )
    live_removals: list[Stage] = []
    for name in change.remove:
        stages = _plan_server_removal(facts, cluster, name, steps[name], staying)
        (live_removals if cluster.is_alive(name) else dead_removals).extend(stages)
    added = [
        stage
        for name in change.add
        for stage in _plan_server_addition(facts, cluster, name, steps[name], staying)
    ]
    list_updates = [
        step for name in fleet.names if name not in (*change.add, *change.remove) for step in steps[name]
    ]
    backups = [
        step
        for name in fleet.names
        for step in backup_timer.plan_backup_timer(fleet, name, facts.hosts[name].part(StoreHost).backup)
    ]
    return make_plan(
        *dead_removals,
        *added,
        Stage("lists of servers", tuple(list_updates)),
        *live_removals,
        Stage("backups", tuple(backups)),
    )


def plan_store_steps_by_host(facts: FleetFacts) -> dict[str, list[Step]]:
    """Return the steps that a deployment would apply to the store on each host, without the waits."""
    steps: dict[str, list[Step]] = {name: [] for name in facts.fleet.names}
    for step in plan_store_start(facts).steps:
        if not isinstance(step, AwaitLeader | GrantAccess):
            steps[step.host].append(step)
    return steps


def make_registration_gate(facts: FleetFacts, hosts: Sequence[str], title: str) -> Stage:
    """Build a plan stage that waits until these hosts' Docker engines are listed in the store again; if they
    aren't, the hosts are rolled back."""
    advertise, _ = choose_advertise_addresses(facts)
    nodes = {name: advertise[name].node for name in hosts}
    why = "its engine needs its agent" if len(hosts) == 1 else "their engines need their agents"
    return Stage(title, (PassGate("", why, tuple(hosts), nodes, {}, {}),) if hosts else ())


def make_gated_stages(facts: FleetFacts, name: str, *steps: Step) -> list[Stage]:
    """Return two plan stages for the host ``name``: its steps, and a check that rolls them back unless its
    Docker engine registers in the store again."""
    return [
        Stage(f"server {name}", steps, guarded=True),
        make_registration_gate(facts, (name,), f"gate of {name}"),
    ]


def _plan_server_addition(
    facts: FleetFacts, cluster: StoreCluster, name: str, steps: Sequence[Step], staying: Sequence[str]
) -> list[Stage]:
    """Plan making the host ``name`` a Consul server with its deployment ``steps``, and waiting until it
    votes. ``staying`` are the hosts whose running servers remain."""
    server = cluster.of(name)
    if not steps and server is not None and server.voter and server.alive:
        return []
    others = tuple(n for n in staying if n != name)
    wait = AwaitAgent(name, "a server is of no use until it votes", others, votes=True)
    return make_gated_stages(facts, name, *steps, wait)


def _plan_server_removal(
    facts: FleetFacts, cluster: StoreCluster, name: str, steps: Sequence[Step], staying: Sequence[str]
) -> list[Stage]:
    """Plan turning the Consul server on the host ``name`` into a plain agent with its deployment ``steps``.
    ``staying`` are the hosts whose running servers remain."""
    server = cluster.of(name)
    if server is None and not steps:
        return []
    agent = cluster.agents.get(name)
    agent_name = server.name if server else agent.name if agent else ""
    others = tuple(n for n in staying if n != name)
    # The settings first, so that a restart in between doesn't make it a server again.
    files = [step for step in steps if isinstance(step, FILE_STEP_TYPES)]
    why, run_as = "the host is to have no server", facts.fleet.store.run_as
    retire = RetireServer(name, why, server.id if server else "", agent_name, others, run_as)
    rest = [step for step in steps if not isinstance(step, FILE_STEP_TYPES)]
    return make_gated_stages(
        facts, name, *files, retire, *rest, AwaitAgent(name, "its engine needs an agent", others)
    )


def check_multi_server_store(facts: FleetFacts) -> Iterator[Finding]:
    """Yield an error unless the hosts have a store with several servers."""
    if any(consul.parse_server_addresses(host.part(StoreHost).store_config) for host in facts.hosts.values()):
        return
    yield error(
        "servers.topology",
        "these hosts have no store with several servers",
        matters="with a single server, engines use its address, and must restart to use another one",
        fix="set `store: servers: 3` in the inventory and run `overweave deploy-overlay`",
    )


def check_has_leader(cluster: StoreCluster, recovery_hint: str = CONSUL_RECOVERY_HINT) -> Iterator[Finding]:
    """Yield an error if the store has no leader. ``recovery_hint`` says what to do if the servers are gone
    for good."""
    if cluster.leader:
        return
    voters = f": {format_server_counts(cluster.voters)}" if cluster.voters else ""
    yield error(
        "servers.leader",
        f"the store has no leader{voters}",
        matters="without a leader, the set of voters can't change",
        fix=f"bring the servers back; if they are gone for good: {recovery_hint}",
    )


def _check_servers_in_fleet(cluster: StoreCluster, change: ServerSetChange) -> Iterator[Finding]:
    """Yield an error for each store server outside the given hosts, except the one being removed as dead."""
    for server in cluster.servers:
        if not server.host and server != change.gone:
            state = "alive" if server.alive else "not alive"
            yield error(
                "servers.elsewhere",
                f"server {server.label} is not on one of the hosts given, and is {state}",
                matters="the other hosts would lose it from their lists of servers",
                fix="name its host, too"
                if server.alive
                else "name its host, too; if the host is gone: `overweave store-remove-server HOST --dead`",
            )


def _check_changed_hosts_ready(facts: FleetFacts, change: ServerSetChange) -> Iterator[Finding]:
    """Yield an error for each host that gains or loses a server while its Docker is down or not on the
    overlay."""
    for name in (*change.add, *change.remove):
        host = facts.hosts[name]
        if not host.running:
            fix = "start it: `systemctl start docker`; if the host is gone for good, add --dead"
            yield error("servers.engine", "the engine is not running", fix=fix, host=name)
        elif not isinstance(host.unit, DockerUnit) or not host.advertised:
            yield error(
                "servers.engine", "the host is not part of the overlay yet", fix=DEPLOY_FIRST, host=name
            )


def _check_remaining_servers(
    fleet: Fleet, cluster: StoreCluster, change: ServerSetChange
) -> Iterator[Finding]:
    """Check that enough servers remain, and that enough of them are alive for a quorum."""
    after = list_servers_after_change(fleet, cluster, change)
    alive = sum((server := cluster.of(n)) is None or server.alive for n in after)
    if len(after) < (1 if fleet.store.is_etcd else MIN_SERVERS):
        yield error(
            "servers.fewest",
            f"{len(after)} server{'s' if len(after) != 1 else ''} would be left",
            matters="the store would be lost, and all its networks with it"
            if fleet.store.is_etcd
            else "a store with an agent on every host needs at least two",
            fix="move the server to another host: `overweave store-replace-server HOST --by OTHER`",
        )
        return
    if alive < compute_quorum_size(len(after)):
        yield error(
            "servers.quorum",
            f"{len(after)} servers would be left, {alive} alive, {compute_quorum_size(len(after))} needed",
            matters="the store would have no leader",
            fix="bring the dead servers back, or replace them first: `overweave store-replace-server HOST`",
        )
        return
    for server in cluster.dead:
        if server.host in after:
            yield warning(
                "servers.dead",
                f"server {server.label} is not alive",
                matters=format_server_counts(cluster.voters),
                fix=f"`overweave store-replace-server {server.host}`",
            )
    yield from store_checks.check_odd_server_count(len(after))


def _check_undeployed_changes(wanted: FleetFacts, change: ServerSetChange) -> Iterator[Finding]:
    """Yield an error for each host outside ``change`` whose store needs more than file updates to match
    ``wanted``, the fleet after the change. A deployment has to resolve that first."""
    for name, steps in plan_store_steps_by_host(wanted).items():
        non_file_steps = [step for step in steps if not isinstance(step, FILE_STEP_TYPES)]
        if non_file_steps and name not in (*change.add, *change.remove):
            message = (
                "the store on this host differs from the inventory: "
                f"{abbreviate_names(map(str, non_file_steps))}"
            )
            yield error("servers.differs", message, fix=DEPLOY_FIRST, host=name)


def count_remaining_servers(cluster: StoreCluster, removed_host: str, dead_server: Server | None) -> int:
    """Count the current servers without the one on ``removed_host`` and without ``dead_server``."""
    return sum(
        server != dead_server and (not removed_host or server.host != removed_host)
        for server in cluster.servers
    )


def choose_next_server_host(facts: FleetFacts, cluster: StoreCluster, excluded_host: str) -> str:
    """Return the host that a deployment would choose for the next server, or "" if no host can run one."""
    staying = [server.host for server in cluster.servers if server.host and server.host != excluded_host]
    eligible = {
        name
        for name, host in facts.hosts.items()
        if name != excluded_host and host.running and host.advertised
    }
    hosts = [host for host in facts.fleet.hosts if host.name in {*staying, *eligible}]
    return next(iter(pick_hosts_across_zones(hosts, staying, 1)), "")


def format_inventory_advice(fleet: Fleet, servers: Sequence[str]) -> str:
    """Return what to write into the inventory so that the next deployment keeps these servers; "" for
    nothing. ``fleet`` is as the inventory describes it."""
    marked_hosts = [host.name for host in fleet.hosts if host.store]
    count = fleet.store.servers or 0
    keep = marked_hosts or [name for name in fleet.names if name in servers]
    next_servers = {*keep, *pick_hosts_across_zones(fleet.hosts, keep, count - len(keep))}
    if next_servers == {*servers}:
        return ""
    parts = []
    if marked_hosts:
        parts.append(f"set `store: true` for {', '.join(servers)} and for no other host")
    if count and count != len(servers):
        parts.append(f"remove `servers: {count}` under `store:`")
    return "change the inventory, or the next deployment undoes this: " + "; ".join(parts)
