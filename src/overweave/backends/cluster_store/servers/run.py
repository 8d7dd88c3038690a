"""Change the store's servers: gather their state, plan the change, and carry it out."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path

from overweave.backends.cluster_store import store_agent
from overweave.backends.cluster_store import store_facts as status
from overweave.backends.cluster_store.backup import save as backup_save
from overweave.backends.cluster_store.backup.format import Backup
from overweave.backends.cluster_store.connection import (
    make_consul_client,
    make_etcd_client,
    refuse_without_consul,
    set_store_host,
)
from overweave.backends.cluster_store.facts import consul as store_facts
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.gather import gather_for_store
from overweave.backends.cluster_store.placement import collect_server_addresses
from overweave.backends.cluster_store.store_status import StoreState
from overweave.core.errors import Refused, StoreError, raise_refusals
from overweave.core.findings import Finding, findings_to_refusals
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.fleet.session import Session
from overweave.network.engines import image_sources, images
from overweave.network.planning.roles import choose_server_count, require_host_in_fleet
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from . import consul as change
from . import etcd as members
from . import lost_quorum, upgrade
from .consul import ServerSetChange
from .health import Server, StoreCluster, summarize_servers


@frozen
class AddServers:
    """A request to add a server on each of these hosts, or on the best host if none is named."""

    hosts: tuple[str, ...] = ()

    @classmethod
    def listed(cls, hosts: str) -> AddServers:
        """Build the request from comma-separated host names."""
        return cls(tuple(dict.fromkeys(name.strip() for name in hosts.split(",") if name.strip())))


@frozen
class RemoveServer:
    """A request to remove a server from the cluster store.

    - ``host``: the fleet's host whose server is removed; "" for a dead host.
    - ``dead``: the names and addresses of a dead host, given in place of ``host``.
    """

    host: str = ""
    dead: Collection[str] = ()


@frozen
class ReplaceServer(RemoveServer):
    """A request to move a server to the host ``by``, or to the best host if none is named."""

    by: str = ""


ServerChangeRequest = AddServers | RemoveServer | ReplaceServer


@frozen
class Planned:
    """A checked plan that changes, upgrades or recovers the cluster store's servers.

    - ``needs``: what to write into the inventory afterwards; "" for nothing.
    - ``servers``: the state of the servers before the change.
    - ``after``: the hosts that have a server after the change.
    """

    findings: list[Finding]
    plan: Plan
    needs: str
    servers: StoreCluster
    after: tuple[str, ...]


def gather_servers(session: Session, at: str = "") -> tuple[FleetFacts, StoreCluster]:
    """Return the fleet's facts and the state of the store's servers. Changes nothing on the hosts.

    ``at`` is the host whose Consul is asked; "" prefers any that knows a leader. If there is a leader,
    `get_store_host` afterwards returns its host or the host that answered.
    """
    facts = gather_for_store(session)
    if session.fleet.store.is_etcd:
        return facts, _gather_etcd(session, facts)
    clients = {name: make_consul_client(session, name) for name in _list_running_agent_hosts(facts)}
    agents = session.each(clients, lambda name: store_facts.fetch_agent_info(clients[name])).values
    # Servers first: without a leader, a client agent takes long to answer.
    candidates = [at] if at else sorted(agents, key=lambda name: not agents[name].server)
    answering = [name for name in candidates if name in agents]
    for name in answering:
        with contextlib.suppress(StoreError):
            if leader := clients[name].leader():
                peers, gossip_members = (
                    store_facts.fetch_raft_peers(clients[name]),
                    store_facts.fetch_members(clients[name]),
                )
                cluster = summarize_servers(facts, leader, peers, gossip_members, agents)
                set_store_host(session, cluster.leading or name)
                return facts, cluster
    for name in answering:
        with contextlib.suppress(StoreError):
            peers = store_facts.fetch_local_raft_peers(clients[name])
            return facts, summarize_servers(
                facts, "", peers, store_facts.fetch_members(clients[name]), agents
            )
    return facts, StoreCluster(agents=agents)


def _gather_etcd(session: Session, facts: FleetFacts) -> StoreCluster:
    """Return the etcd servers as the first host that knows a leader sees them; an empty cluster if no host
    does."""
    for name in _list_running_agent_hosts(facts):
        set_store_host(session, name)
        with contextlib.suppress(StoreError):
            cluster = members.summarize_servers(
                facts, make_etcd_client(session, name).leader(), status.gather_etcd_servers(session, facts)
            )
            if cluster.leader:
                return cluster
    return StoreCluster()


def _list_running_agent_hosts(facts: FleetFacts) -> list[str]:
    """Return the hosts on which a server or client agent of the store runs."""
    return [n for n in facts.fleet.names if (part := store_agent.find_agent(facts.hosts[n])) and part.running]


def plan_change(session: Session, wanted: Fleet, request: ServerChangeRequest) -> Planned:
    """Gather the servers' state, then check and plan the requested change.

    ``wanted`` is the fleet as the inventory describes it.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents the change.
    """
    removed = "" if isinstance(request, AddServers) else request.host
    for name in (*_list_requested_new_hosts(request), *filter(None, [removed])):
        require_host_in_fleet(session.fleet, name)
    facts, cluster = gather_servers(session)
    dead = None
    if isinstance(request, RemoveServer) and request.dead and cluster.servers:
        dead = find_dead_server(facts, cluster, request.dead)
    server_change = ServerSetChange(
        choose_hosts_to_add(facts, cluster, wanted, request, dead), (removed,) if removed else (), dead
    )
    findings = change.check_server_change(facts, cluster, server_change)
    in_etcd = session.fleet.store.is_etcd
    if in_etcd and not findings_to_refusals(findings):
        findings += members.check_member_change(session.fleet, cluster, server_change)
    raise_refusals(findings_to_refusals(findings))
    after = change.list_servers_after_change(session.fleet, cluster, server_change)
    plan = (members.plan_member_change if in_etcd else change.plan_server_change)(
        facts, cluster, server_change
    )
    if in_etcd:
        set_store_host(
            session,
            members.choose_coordinator_host(cluster, server_change)
            or session.found.part(ClusterFacts).store_at,
        )
    return Planned(findings, plan, change.format_inventory_advice(wanted, after), cluster, after)


def _list_requested_new_hosts(request: ServerChangeRequest) -> tuple[str, ...]:
    """Return the hosts that the request names for new store servers."""
    if isinstance(request, AddServers):
        return request.hosts
    return (request.by,) if isinstance(request, ReplaceServer) and request.by else ()


def choose_hosts_to_add(
    facts: FleetFacts, cluster: StoreCluster, wanted: Fleet, request: ServerChangeRequest, dead: Server | None
) -> tuple[str, ...]:
    """Return the hosts that get a new store server: the hosts that the request names, or else the best
    candidate if a server is needed.

    ``wanted`` is the fleet in the inventory; ``dead`` is the dead server being removed, if any.
    """
    if named := _list_requested_new_hosts(request):
        return named
    removed = ""
    if isinstance(request, RemoveServer):
        removed = request.host
        enough = change.count_remaining_servers(cluster, removed, dead) >= wanted_servers(wanted)
        # An interrupted replacement may have added the new server already.
        if enough or not isinstance(request, ReplaceServer):
            return ()
    best = change.choose_next_server_host(facts, cluster, removed)
    if not best and cluster.leader:
        raise Refused(
            "no other host can run a server of the store",
            hint="add a host to the inventory and run `overweave deploy-overlay`, or run `overweave "
            "store-remove-server`",
        )
    return (best,) if best else ()


def gather_and_plan_upgrade(session: Session, wanted: Fleet, image: str) -> Planned:
    """Gather the servers' state, then check and plan the store's upgrade to ``image``.

    Raises like `plan_change`, and `UsageError` if the image's archive holds another image.
    """
    facts, cluster = gather_servers(session)
    refuse_without_consul(session.fleet)
    findings = upgrade.check_upgrade_preconditions(facts, cluster, image)
    raise_refusals(findings_to_refusals(findings))
    fleet = replace(session.fleet, store=replace(session.fleet.store, image=image))
    raise_refusals(images.refuse_missing_archives(fleet))
    plan = upgrade.plan_upgrade(facts, cluster, image)
    raise_refusals(findings_to_refusals(image_sources.check_image_steps(session, facts, plan.steps)))
    after = tuple(name for name in session.fleet.names if cluster.of(name))
    return Planned(findings, plan, upgrade.format_inventory_advice(wanted, image), cluster, after)


def wanted_servers(fleet: Fleet) -> int:
    """Return how many store servers the fleet should have: the inventory's number or the default for its
    size, raised to 2 and then capped at the number of hosts."""
    marked_count = sum(host.store for host in fleet.hosts)
    wanted = max(
        fleet.store.servers or marked_count or choose_server_count(len(fleet.hosts)), change.MIN_SERVERS
    )
    return min(wanted, len(fleet.hosts))


def make_recovery(session: Session, wanted: Fleet, host: str) -> Planned:
    """Gather the servers' state, then check and plan a quorum recovery from ``host``. Raises like
    `plan_change`."""
    require_host_in_fleet(session.fleet, host)
    facts, cluster = gather_servers(session, host)
    refuse_without_consul(session.fleet)
    findings = lost_quorum.check_recovery_preconditions(facts, cluster, host)
    raise_refusals(findings_to_refusals(findings))
    plan = lost_quorum.plan_recovery(facts, cluster, host)
    set_store_host(session, host)
    after = tuple(name for name in session.fleet.names if cluster.of(name))
    return Planned(findings, plan, change.format_inventory_advice(wanted, after), cluster, after)


def carry_out(
    session: Session, planned: Planned, keep: Callable[[Backup], Path] | None = None
) -> tuple[Done, StoreState]:
    """Apply a planned change of the store's servers, and return the result with the store's new state.

    If ``keep`` is given, a backup is taken first and passed to it for saving.
    """
    done, _ = backup_save.apply_after_backup(session, planned.plan, keep)
    return done, status.gather_store_state(session)


def find_dead_server(facts: FleetFacts, cluster: StoreCluster, names: Collection[str]) -> Server | None:
    """Find the store server of a dead host by any of the host's names and addresses.

    Returns None if the server is out of raft already, but still in the hosts' lists of servers: Consul's
    autopilot removes a failed server by itself. Raises `Refused` if the server is alive, or unknown.
    """
    for server in cluster.servers:
        if server.host or not {server.name, server.ip} & {*names}:
            continue
        if server.alive:
            raise Refused(
                f"server {server.label} is alive: the other servers hear from it",
                hint="leave out --dead to let it leave properly, or stop it first",
            )
        return server
    listed = collect_server_addresses(facts) - facts.ipv4_addresses
    dead = {member.address for member in cluster.members if member.name in names and not member.alive}
    if listed & {*names, *dead}:
        return None
    others = [server.label for server in cluster.servers if not server.host]
    raise Refused(
        f"the store knows no dead server called {' or '.join(sorted(names))}",
        hint=f"servers on other hosts: {', '.join([*others, *sorted(listed)]) or 'none'}; name one by its "
        "address",
    )
