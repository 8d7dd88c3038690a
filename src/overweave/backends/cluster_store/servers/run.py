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
    ask_through,
    consul_client,
    etcd_client,
    refuse_without_consul,
)
from overweave.backends.cluster_store.gather import gather_for_store
from overweave.backends.cluster_store.placement import all_known_servers
from overweave.backends.cluster_store.store_status import StoreState
from overweave.core.errors import Refused, StoreError, refuse
from overweave.core.findings import Finding, refusals
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.overlay import image_sources, images
from overweave.overlay.roles import check_host, default_servers
from overweave.overlay.session import Session
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.store import consul as store_facts
from overweave.remote.steps import Plan

from . import consul as change
from . import etcd as members
from . import lost_quorum, upgrade
from .consul import Change
from .health import Server, StoreCluster, summarize_servers


@frozen
class AddServers:
    """Each of these hosts gets a server; if none is named, the best host gets one."""

    hosts: tuple[str, ...] = ()

    @classmethod
    def listed(cls, hosts: str) -> AddServers:
        return cls(tuple(dict.fromkeys(name.strip() for name in hosts.split(",") if name.strip())))


@frozen
class RemoveServer:
    """``host`` is one of the fleet's. For a dead host give ``dead`` instead: its names and addresses."""

    host: str = ""
    dead: Collection[str] = ()


@frozen
class ReplaceServer(RemoveServer):
    """The host ``by`` gets a server instead; if none is named, the best host gets it."""

    by: str = ""


Request = AddServers | RemoveServer | ReplaceServer


@frozen
class Planned:
    """``needs`` says what to write into the inventory afterwards, "" for nothing. ``servers`` describes the
    servers before the change, and ``after`` names the hosts that have one after it."""

    findings: list[Finding]
    plan: Plan
    needs: str
    servers: StoreCluster
    after: tuple[str, ...]


def gather_servers(session: Session, at: str = "") -> tuple[FleetFacts, StoreCluster]:
    """The state of all servers, as the server on host ``at`` sees it; "" asks any server that has a leader.

    Changes nothing on the hosts, and makes the host that answered the `serving` one.
    """
    facts = gather_for_store(session)
    if session.fleet.store.in_etcd:
        return facts, _gather_etcd(session, facts)
    clients = {name: consul_client(session, name) for name in _running(facts)}
    agents = session.each(clients, lambda name: store_facts.agent(clients[name])).values
    # Servers first: without a leader, a client agent takes long to answer.
    candidates = [at] if at else sorted(agents, key=lambda name: not agents[name].server)
    answering = [name for name in candidates if name in agents]
    for name in answering:
        with contextlib.suppress(StoreError):
            if leader := clients[name].leader():
                peers, known = store_facts.peers(clients[name]), store_facts.members(clients[name])
                cluster = summarize_servers(facts, leader, peers, known, agents)
                ask_through(session, cluster.leading or name)
                return facts, cluster
    for name in answering:
        with contextlib.suppress(StoreError):
            peers = store_facts.peers_as_known(clients[name])
            return facts, summarize_servers(facts, "", peers, store_facts.members(clients[name]), agents)
    return facts, StoreCluster(agents=agents)


def _gather_etcd(session: Session, facts: FleetFacts) -> StoreCluster:
    for name in _running(facts):
        ask_through(session, name)
        with contextlib.suppress(StoreError):
            cluster = members.summarize_servers(
                facts, etcd_client(session, name).leader(), status.servers_of_etcd(session, facts)
            )
            if cluster.leader:
                return cluster
    return StoreCluster()


def _running(facts: FleetFacts) -> list[str]:
    return [n for n in facts.fleet.names if (part := store_agent.find_part(facts.hosts[n])) and part.running]


def plan_change(session: Session, wanted: Fleet, request: Request) -> Planned:
    """``wanted`` is the fleet as the inventory describes it.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents the change.
    """
    removed = "" if isinstance(request, AddServers) else request.host
    for name in (*_chosen_hosts(request), *filter(None, [removed])):
        check_host(session.fleet, name)
    facts, cluster = gather_servers(session)
    dead = None
    if isinstance(request, RemoveServer) and request.dead and cluster.servers:
        dead = dead_server(facts, cluster, request.dead)
    wants = Change(hosts_to_add(facts, cluster, wanted, request, dead), (removed,) if removed else (), dead)
    findings = change.findings(facts, cluster, wants)
    in_etcd = session.fleet.store.in_etcd
    if in_etcd and not refusals(findings):
        findings += members.findings(session.fleet, cluster, wants)
    refuse(refusals(findings))
    after = change.servers_after(session.fleet, cluster, wants)
    plan = (members.plan if in_etcd else change.plan)(facts, cluster, wants)
    if in_etcd:
        ask_through(session, members.host_to_ask(cluster, wants) or session.found.store_at)
    return Planned(findings, plan, change.inventory_needs(wanted, after), cluster, after)


def _chosen_hosts(request: Request) -> tuple[str, ...]:
    if isinstance(request, AddServers):
        return request.hosts
    return (request.by,) if isinstance(request, ReplaceServer) and request.by else ()


def hosts_to_add(
    facts: FleetFacts, cluster: StoreCluster, wanted: Fleet, request: Request, dead: Server | None
) -> tuple[str, ...]:
    if named := _chosen_hosts(request):
        return named
    removed = ""
    if isinstance(request, RemoveServer):
        removed = request.host
        enough = change.servers_left(cluster, removed, dead) >= wanted_servers(wanted)
        # An interrupted replacement may have added the new server already.
        if enough or not isinstance(request, ReplaceServer):
            return ()
    best = change.best_host(facts, cluster, removed)
    if not best and cluster.leader:
        raise Refused(
            "no other host can run a server of the store",
            hint="add a host to the inventory and run `fab deploy-overlay`, or run `fab store-remove-server`",
        )
    return (best,) if best else ()


def make_upgrade(session: Session, wanted: Fleet, image: str) -> Planned:
    """Raises like `plan_change`, and `UsageError` if the image's archive holds another image."""
    facts, cluster = gather_servers(session)
    refuse_without_consul(session.fleet)
    findings = upgrade.findings(facts, cluster, image)
    refuse(refusals(findings))
    fleet = replace(session.fleet, store=replace(session.fleet.store, image=image))
    refuse(images.missing_archives(fleet))
    plan = upgrade.plan(facts, cluster, image)
    refuse(refusals(image_sources.problems(session, facts, plan.steps)))
    after = tuple(name for name in session.fleet.names if cluster.of(name))
    return Planned(findings, plan, upgrade.inventory_needs(wanted, image), cluster, after)


def wanted_servers(fleet: Fleet) -> int:
    """How many servers the inventory asks for; at least 2 if there are two hosts."""
    marks = sum(host.store for host in fleet.hosts)
    wanted = max(fleet.store.servers or marks or default_servers(len(fleet.hosts)), change.FEWEST)
    return min(wanted, len(fleet.hosts))


def make_recovery(session: Session, wanted: Fleet, host: str) -> Planned:
    """Raises like `plan_change`."""
    check_host(session.fleet, host)
    facts, cluster = gather_servers(session, host)
    refuse_without_consul(session.fleet)
    findings = lost_quorum.findings(facts, cluster, host)
    refuse(refusals(findings))
    plan = lost_quorum.plan(facts, cluster, host)
    ask_through(session, host)
    after = tuple(name for name in session.fleet.names if cluster.of(name))
    return Planned(findings, plan, change.inventory_needs(wanted, after), cluster, after)


def carry_out(
    session: Session, planned: Planned, keep: Callable[[Backup], Path] | None = None
) -> tuple[Done, StoreState]:
    done, _ = backup_save.apply_after_backup(session, planned.plan, keep)
    return done, status.status(session)


def dead_server(facts: FleetFacts, cluster: StoreCluster, names: Collection[str]) -> Server | None:
    """The server of a dead host, found by any of its names and addresses.

    None if raft no longer counts it, and only lists on the hosts still name it: autopilot removes a failed
    server by itself. Raises `Refused` if the server is alive, or unknown.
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
    listed = all_known_servers(facts) - facts.ipv4_addresses
    dead = {member.address for member in cluster.members if member.name in names and not member.alive}
    if listed & {*names, *dead}:
        return None
    others = [server.label for server in cluster.servers if not server.host]
    raise Refused(
        f"the store knows no dead server called {' or '.join(sorted(names))}",
        hint=f"servers on other hosts: {', '.join([*others, *sorted(listed)]) or 'none'}; name one by its "
        "address",
    )
