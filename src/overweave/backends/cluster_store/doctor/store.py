"""Does the store run, and does it know the engines and their networks?"""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit

from overweave.backends.cluster_store import store_agent
from overweave.core.findings import error, warning
from overweave.overlay.doctor.engines import DEPLOY, restart_step
from overweave.overlay.doctor.fault import Fault
from overweave.overlay.doctor.places import Places
from overweave.remote.facts.docker_unit import STORE_FLAG, Unit
from overweave.remote.facts.live import Live
from overweave.remote.facts.namespaces import belongs
from overweave.remote.steps import some


def store(live: Live, places: Places) -> Iterator[Fault]:
    store_facts = live.facts.store
    if live.facts.led_store:
        return
    seen, fix = "the store has no leader" if store_facts else "no store runs on any of these hosts", DEPLOY
    if live.fleet.store.external:
        seen = f"the Consul at {live.fleet.store.place} does not answer, or has no leader"
        fix = "ask whoever runs it: Overweave does not change it"
    away = _other_store(live)
    if store_facts is None and away:
        fix = f"their engines use {away}: name its host, too. If that host is gone, run `fab deploy-overlay`"
    matters = "no container can join the overlay or leave it, and endpoints were not checked"
    yield Fault(error("store.leader", seen, matters=matters, fix=fix).about(live.fleet.servers))


def _other_store(live: Live) -> str:
    """The store that the running engines use, if its address belongs to none of these hosts."""
    own = live.facts.ipv4_addresses
    for host in live.facts.hosts.values():
        for argument in host.unit.arguments if isinstance(host.unit, Unit) else ():
            if argument.startswith(STORE_FLAG):
                address = urlsplit(argument.removeprefix(STORE_FLAG)).hostname or ""
                return argument.removeprefix(STORE_FLAG) if address and address not in own else ""
    return ""


def parts(live: Live, places: Places) -> list[Fault]:
    """Servers and agents of the store that don't run. If no part of a store is seen at all, `store` reports
    it."""
    if live.fleet.store.in_etcd:
        what, matters = "server of etcd", "the store tolerates one failure fewer"
    else:
        what, matters = "part of Consul", "the store soon forgets its engine, and no container there can join"
    return [
        Fault(error("store.servers", f"its {what} does not run", matters=matters, fix=DEPLOY, host=host))
        for host in _lacking_store_part(live)
    ]


def _lacking_store_part(live: Live) -> list[str]:
    fleet = live.fleet
    if not fleet.store.in_etcd and live.facts.store is None:
        return []
    return [
        host
        for host in fleet.agents
        if store_agent.can_tell(fleet, live.facts.hosts[host])
        and not store_agent.our_part_runs(live.facts.hosts[host])
    ]


def registered(live: Live, places: Places) -> Iterator[Fault]:
    """Engines of the fleet that the store does not know, and others that it knows. An engine whose host
    lacks the store's agent can't be known: `parts` reports that."""
    if live.records is None:
        return
    alone = () if live.fleet.store.in_etcd else _lacking_store_part(live)
    known = {node.rpartition(":")[0] for node in live.records.nodes}
    for host, engine in live.facts.engines.items():
        vtep = live.vteps.get(host, "")
        if host in live.participating and host not in alone and vtep and vtep not in known:
            seen = f"{vtep} is not registered in the store"
            matters = "engines that start don't find it; a reload of the engine stops its registration"
            fix, steps = restart_step(live, host, seen, engine)
            yield Fault(error("nodes.missing", seen, matters=matters, fix=fix, host=host), steps)
    for address in sorted(known - {*live.vteps.values(), *live.chosen.values()}):
        seen = f"an engine at {address} is registered in the store and not in the inventory"
        fix = "add it to the inventory. If it was removed while it was off, and is back, run "
        fix += f"`fab remove-host {address}`"
        yield Fault(warning("nodes.strangers", seen, fix=fix))


def advertised(live: Live, places: Places) -> Iterator[Fault]:
    """Containers are reached at the address that their engine advertises now, not at the one that a
    deployment would choose."""
    for host, vtep in live.vteps.items():
        wanted = live.chosen.get(host, "")
        if wanted and wanted != vtep:
            seen = f"the engine advertises {vtep}, and a deployment would choose {wanted} now"
            fix = "is this the right inventory? Its `advertise:` decides. If it is, run `fab deploy-overlay`"
            yield Fault(warning("engines.advertise", seen, fix=fix, host=host))


def forgotten(live: Live, places: Places) -> Iterator[Fault]:
    """Overlays that containers use and the store has no record of: its data were lost."""
    if live.records is None:
        return
    users: dict[tuple[str, str], list[str]] = {}
    for host, live_host in live.hosts.items():
        if live.facts.hosts[host].member.there:
            continue
        overlays = {name for name, space in live_host.docker.items() if space.vxlans()}
        for attached in live_host.attachments or ():
            id_ = attached.network
            if not attached.running or id_ in live.records.networks:
                continue
            if any(belongs(name, id_) for name in overlays):
                users.setdefault((attached.network_name, id_), []).append(f"{attached.container} on {host}")
    for (name, id_), containers in users.items():
        seen = f"the store has no record of network {name} (id {id_[:12]}), which {some(containers)} "
        seen += "uses" if len(containers) == 1 else "use"
        matters = (
            "nobody else can join it, and its VNI is given to the next network: the store's data were lost"
        )
        fix = "`fab store-rebuild` writes what the hosts know, or `fab store-restore FILE` puts a backup back"
        yield Fault(error("store.forgotten", seen, matters=matters, fix=fix))
