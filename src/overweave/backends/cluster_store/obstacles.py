"""What prevents a host from leaving a cluster store. Pure."""

from __future__ import annotations

from overweave.core.errors import Refused
from overweave.core.findings import findings_to_refusals
from overweave.core.model import Fleet
from overweave.deploy.plan import DEPLOY_FLEET_HINT
from overweave.network.planning.leaving import (
    check_no_attached_containers,
    list_user_attachments,
    make_engine_down_refusal,
)
from overweave.remote.facts.live import Live
from overweave.remote.steps import CreateNetwork, Plan, RemoveNetwork, RestartEngine, abbreviate_names

from . import store_agent
from .host_facts import StoreHost
from .placement import collect_server_addresses
from .preflight import store
from .stores import consul, etcd


def _has_store_server(live: Live, name: str) -> bool:
    """Return whether the named host has a Consul or etcd server that Overweave manages."""
    host = live.facts.hosts[name]
    is_managed = bool(host.part(StoreHost).store_config) or store_agent.find_managed_agent(host) is not None
    config = host.part(StoreHost).store_config
    is_server = not config or consul.is_server(config) or etcd.is_etcd_config(config)
    return name in live.fleet.servers and is_managed and is_server


def check_host_can_leave(live: Live, name: str, address: str, *, disconnect: bool) -> list[Refused]:
    """Return the refusals that prevent the removal of a reachable host. ``live`` includes the host;
    ``address`` is the one that the other hosts know it by.

    With ``disconnect``, containers that are still on the overlay are no obstacle.
    """
    if partial_fleet := findings_to_refusals(
        f for f in store.check_servers_in_fleet(live.facts) if f.host == name
    ):
        return partial_fleet
    if live.records is None:
        return [make_no_leader_refusal(name)]
    if others := check_no_unnamed_engines(live, name, address):
        return others
    if _has_store_server(live, name):
        return [make_server_host_refusal(live.fleet, name)]
    if name not in live.facts.engines:
        return []
    if not live.facts.hosts[name].running:
        return [make_engine_down_refusal(live.facts, name)]
    return [] if disconnect else check_no_attached_containers(list_user_attachments(live, name), name)


def check_no_unnamed_engines(live: Live, name: str, address: str) -> list[Refused]:
    """Return a refusal to remove the host ``name``, at ``address``, if the store lists Docker engines outside
    the hosts given to this command. Those engines would not be cleaned up."""
    fleet_addresses = {*live.vteps.values(), *live.chosen.values(), address}
    nodes = live.records.nodes if live.records else frozenset[str]()
    foreign_nodes = sorted(node for node in nodes if node.rpartition(":")[0] not in {*fleet_addresses, ""})
    hint = "name all hosts of the overlay, so that traces of this host are removed from each of them"
    return (
        [Refused(f"other engines use this store: {abbreviate_names(foreign_nodes)}", host=name, hint=hint)]
        if foreign_nodes
        else []
    )


def check_server_not_moved(live: Live, name: str, address: str) -> list[Refused]:
    """Return a refusal if the dead host ``name``, formerly at ``address``, ran a Consul server.

    Use this when the replacement machine has a new address, because the other servers know the server by
    the old one. ``live`` describes the remaining hosts.
    """
    if not any(
        address in consul.parse_server_addresses(host.part(StoreHost).store_config)
        for host in live.facts.hosts.values()
    ):
        return []
    others = ",".join(live.facts.hosts)
    return [
        Refused(
            f"the old machine at {address} had a server of the store, and the new one has another address",
            host=name,
            hint=f"run `overweave remove-host {address} --dead -H {others}`, which moves the server, "
            f"then `overweave add-host {name}`",
        )
    ]


def make_no_leader_refusal(name: str) -> Refused:
    """Build the error that the named host can't be removed while the store has no leader."""
    return Refused(
        "the store has no leader, so this host can't be removed from it",
        host=name,
        hint="`overweave store-status` shows what is wrong with it",
    )


def make_server_host_refusal(fleet: Fleet, name: str) -> Refused:
    """Build the refusal to remove a host that runs a store server."""
    count = len(fleet.servers)
    if count == 1:
        grow = "set `store: {servers: 3}` and run `overweave deploy-overlay` for more servers, or "
        return Refused(
            "the host has the store's only server: without it the overlay is lost on all hosts",
            host=name,
            hint=("" if fleet.store.is_etcd else grow)
            + "run `overweave destroy-overlay` to remove the overlay",
        )
    return Refused(
        f"the host has one of the store's {count} servers: {count - 1} would be left",
        host=name,
        hint=f"run `overweave store-replace-server {name}` first, which moves the server to another host"
        if fleet.store.is_etcd
        else f"run `overweave store-remove-server {name}` or `overweave store-replace-server {name}` first",
    )


def check_not_etcd_server(live: Live, name: str, address: str) -> list[Refused]:
    """Return a refusal if the dead machine ran an etcd server: engines and servers know it by its address.
    ``live`` describes the other hosts."""
    servers = collect_server_addresses(live.facts)
    if not live.fleet.store.is_etcd or address not in servers:
        return []
    return [
        Refused(
            f"the machine at {address} had one of {len(servers)} servers of etcd, and the other hosts still "
            "use its address",
            host=name,
            hint=f"first run `overweave store-replace-server {address} --dead -H "
            f"{','.join(live.facts.hosts)}`, "
            "which moves the server to another host",
        )
    ]


def check_only_settings_change(plan: Plan) -> list[Refused]:
    """Return a refusal for each step of ``plan`` that restarts Docker, or creates or removes a network.
    Removing a host may change only the store's settings on the remaining hosts."""
    return [
        Refused(
            f"this would change another host: {s} ({s.why})",
            host=s.host,
            hint=DEPLOY_FLEET_HINT,
        )
        for s in plan.steps
        if isinstance(s, RestartEngine | CreateNetwork | RemoveNetwork)
    ]
