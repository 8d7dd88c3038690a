"""Does the store run, and does it know the engines and their networks?"""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import urlsplit

from overweave.backends.cluster_store import store_agent
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.checks.doctor.engines import DEPLOY_HINT, plan_engine_restart
from overweave.core.findings import error, warning
from overweave.fleet.fault import Fault
from overweave.fleet.places import Places
from overweave.remote.facts.docker.docker_unit import STORE_FLAG, DockerUnit
from overweave.remote.facts.live import Live
from overweave.remote.steps import abbreviate_names


def check_store_leader(live: Live, places: Places) -> Iterator[Fault]:
    """Report an error if Consul or etcd does not run, or has no leader."""
    cluster = live.facts.part(ClusterFacts)
    store_facts = cluster.store
    if cluster.led_store:
        return
    seen, fix = (
        "the store has no leader" if store_facts else "no store runs on any of these hosts",
        DEPLOY_HINT,
    )
    if live.fleet.store.external:
        seen = f"the Consul at {live.fleet.store.external_endpoint} does not answer, or has no leader"
        fix = "ask whoever runs it: Overweave does not change it"
    foreign_store = _find_foreign_store(live)
    if store_facts is None and foreign_store:
        fix = (
            f"their engines use {foreign_store}: name its host, too. If that host is gone, "
            "run `overweave deploy-overlay`"
        )
    matters = "no container can join the overlay or leave it, and endpoints were not checked"
    yield Fault(error("store.leader", seen, matters=matters, fix=fix).about(live.fleet.servers))


def _find_foreign_store(live: Live) -> str:
    """Return the URL of the store that the running engines use if it is on none of these hosts, or else
    ""."""
    fleet_addresses = live.facts.ipv4_addresses
    for host in live.facts.hosts.values():
        for argument in host.unit.arguments if isinstance(host.unit, DockerUnit) else ():
            if argument.startswith(STORE_FLAG):
                address = urlsplit(argument.removeprefix(STORE_FLAG)).hostname or ""
                return argument.removeprefix(STORE_FLAG) if address and address not in fleet_addresses else ""
    return ""


def check_store_agents_running(live: Live, places: Places) -> list[Fault]:
    """Report servers and agents of the store that don't run. If no part of a store is seen at all,
    `check_store_leader` reports that."""
    if live.fleet.store.is_etcd:
        component, matters = "server of etcd", "the store tolerates one failure fewer"
    else:
        component, matters = (
            "part of Consul",
            "the store soon forgets its engine, and no container there can join",
        )
    return [
        Fault(
            error(
                "store.servers", f"its {component} does not run", matters=matters, fix=DEPLOY_HINT, host=host
            )
        )
        for host in _list_hosts_with_agent_down(live)
    ]


def _list_hosts_with_agent_down(live: Live) -> list[str]:
    """Return the hosts that should run a server or an agent of the store, and are known not to."""
    fleet = live.fleet
    if not fleet.store.is_etcd and live.facts.part(ClusterFacts).store is None:
        return []
    return [
        host
        for host in fleet.agents
        if store_agent.can_inspect_agent(fleet, live.facts.hosts[host])
        and not store_agent.is_managed_agent_running(live.facts.hosts[host])
    ]


def check_engine_registrations(live: Live, places: Places) -> Iterator[Fault]:
    """Report the fleet's engines that are not registered in the store, and foreign engines that are.

    An engine whose host lacks the store's agent can't register: `check_store_agents_running` reports that.
    """
    if live.records is None:
        return
    without_agent = () if live.fleet.store.is_etcd else _list_hosts_with_agent_down(live)
    known = {node.rpartition(":")[0] for node in live.records.nodes}
    for host, engine in live.facts.engines.items():
        vtep = live.vteps.get(host, "")
        if host in live.participating and host not in without_agent and vtep and vtep not in known:
            seen = f"{vtep} is not registered in the store"
            matters = "engines that start don't find it; a reload of the engine stops its registration"
            fix, steps = plan_engine_restart(live, host, seen, engine)
            yield Fault(error("nodes.missing", seen, matters=matters, fix=fix, host=host), steps)
    for address in sorted(known - {*live.vteps.values(), *live.chosen.values()}):
        seen = f"an engine at {address} is registered in the store and not in the inventory"
        fix = "add it to the inventory. If it was removed while it was off, and is back, run "
        fix += f"`overweave remove-host {address}`"
        yield Fault(warning("nodes.strangers", seen, fix=fix))


def check_advertised_addresses(live: Live, places: Places) -> Iterator[Fault]:
    """Warn about engines that advertise another address than a deployment would choose now. Containers are
    reached at the advertised address."""
    for host, vtep in live.vteps.items():
        wanted = live.chosen.get(host, "")
        if wanted and wanted != vtep:
            seen = f"the engine advertises {vtep}, and a deployment would choose {wanted} now"
            fix = (
                "is this the right inventory? Its `advertise:` decides. If it is, run `overweave "
                "deploy-overlay`"
            )
            yield Fault(warning("engines.advertise", seen, fix=fix, host=host))


def check_lost_network_records(live: Live, places: Places) -> Iterator[Fault]:
    """Report overlays that containers use and the store has no record of, which means that its data were
    lost."""
    if live.records is None:
        return
    users: dict[tuple[str, str], list[str]] = {}
    for host, live_host in live.hosts.items():
        if live.facts.hosts[host].member.there:
            continue
        overlays = [namespace for namespace in live_host.docker.values() if namespace.vxlans()]
        for attached in live_host.attachments or ():
            id_ = attached.network
            if not attached.running or id_ in live.records.networks:
                continue
            if any(namespace.belongs_to(id_) for namespace in overlays):
                users.setdefault((attached.network_name, id_), []).append(f"{attached.container} on {host}")
    for (name, id_), containers in users.items():
        seen = (
            f"the store has no record of network {name} (id {id_[:12]}), "
            f"which {abbreviate_names(containers)} "
        )
        seen += "uses" if len(containers) == 1 else "use"
        matters = (
            "nobody else can join it, and its VNI is given to the next network: the store's data were lost"
        )
        fix = (
            "`overweave store-rebuild` writes what the hosts know, or `overweave store-restore FILE` puts "
            "a backup back"
        )
        yield Fault(error("store.forgotten", seen, matters=matters, fix=fix))
