"""What prevents a host from leaving a cluster store. Pure."""

from __future__ import annotations

from overweave.core.errors import Refused
from overweave.core.findings import refusals as as_errors
from overweave.core.model import Fleet
from overweave.overlay import plan as overlay_plan
from overweave.overlay.leaving import engine_down, in_use_by, users_on_overlays
from overweave.remote.facts.live import Live
from overweave.remote.steps import CreateNetwork, Plan, RemoveNetwork, RestartEngine, some
from overweave.remote.stores import consul, etcd

from . import store_agent
from .placement import all_known_servers
from .preflight import store


def _has_server(live: Live, name: str) -> bool:
    host = live.facts.hosts[name]
    ours = bool(host.store_config) or store_agent.find_our_part(host) is not None
    config = host.store_config
    serves = not config or consul.is_server(config) or etcd.is_config(config)
    return name in live.fleet.servers and ours and serves


def obstacles(live: Live, name: str, address: str, *, disconnect: bool) -> list[Refused]:
    """What prevents the removal of a host that answers. ``live`` includes it; ``address`` is the one that the
    other hosts know it by."""
    if partial_fleet := as_errors(f for f in store.elsewhere(live.facts) if f.host == name):
        return partial_fleet
    if live.records is None:
        return [no_store(name)]
    if others := unnamed_engines(live, name, address):
        return others
    if _has_server(live, name):
        return [server_on_host(live.fleet, name)]
    if name not in live.facts.engines:
        return []
    if not live.facts.hosts[name].running:
        return [engine_down(live.facts, name)]
    return [] if disconnect else in_use_by(users_on_overlays(live, name), name)


def unnamed_engines(live: Live, name: str, address: str) -> list[Refused]:
    """Refuses if engines of unnamed hosts are registered in the store. ``address`` is the leaving host's."""
    own = {*live.vteps.values(), *live.chosen.values(), address}
    nodes = live.records.nodes if live.records else frozenset[str]()
    others = sorted(node for node in nodes if node.rpartition(":")[0] not in {*own, ""})
    hint = "name all hosts of the overlay, so that traces of this host are removed from each of them"
    return [Refused(f"other engines use this store: {some(others)}", host=name, hint=hint)] if others else []


def moved_server(live: Live, name: str, address: str) -> list[Refused]:
    """Refuses if the dead machine had a server of the store and the new machine has another address: the
    other servers know it by its address. ``live`` describes the other hosts."""
    if not any(address in consul.servers_of(host.store_config) for host in live.facts.hosts.values()):
        return []
    others = ",".join(live.facts.hosts)
    return [
        Refused(
            f"the old machine at {address} had a server of the store, and the new one has another address",
            host=name,
            hint=f"run `fab remove-host {address} --dead -H {others}`, which moves the server, "
            f"then `fab add-host {name}`",
        )
    ]


def no_store(name: str) -> Refused:
    return Refused(
        "the store has no leader, so this host can't be removed from it",
        host=name,
        hint="`fab store-status` shows what is wrong with it",
    )


def server_on_host(fleet: Fleet, name: str) -> Refused:
    count = len(fleet.servers)
    if count == 1:
        grow = "set `store: {servers: 3}` and run `fab deploy-overlay` for more servers, or "
        return Refused(
            "the host has the store's only server: without it the overlay is lost on all hosts",
            host=name,
            hint=grow * (not fleet.store.in_etcd) + "run `fab destroy-overlay` to remove the overlay",
        )
    return Refused(
        f"the host has one of the store's {count} servers: {count - 1} would be left",
        host=name,
        hint=f"run `fab store-replace-server {name}` first, which moves the server to another host"
        if fleet.store.in_etcd
        else f"run `fab store-remove-server {name}` or `fab store-replace-server {name}` first",
    )


def dead_etcd_server(live: Live, name: str, address: str) -> list[Refused]:
    """Refuses if the dead machine had a server of etcd: engines and servers know it by its address. ``live``
    describes the other hosts."""
    servers = all_known_servers(live.facts)
    if not live.fleet.store.in_etcd or address not in servers:
        return []
    return [
        Refused(
            f"the machine at {address} had one of {len(servers)} servers of etcd, and the other hosts still "
            "use its address",
            host=name,
            hint=f"first run `fab store-replace-server {address} --dead -H {','.join(live.facts.hosts)}`, "
            "which moves the server to another host",
        )
    ]


def changes_to_others(plan: Plan) -> list[Refused]:
    """Refuses each step that would do more to another host than change its store settings."""
    return [
        Refused(f"this would change another host: {s} ({s.why})", host=s.host, hint=overlay_plan.HINT)
        for s in plan.steps
        if isinstance(s, RestartEngine | CreateNetwork | RemoveNetwork)
    ]
