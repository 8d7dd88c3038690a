"""Undo a deployment with a cluster store, phase by phase. Pure."""

from __future__ import annotations

from overweave.network.engines.restarts import make_restart_step
from overweave.network.planning.network import remove_anchors, remove_gateway_bridge, remove_left_over_probes
from overweave.network.planning.phases import make_plan_of
from overweave.network.planning.planner import remove_images_and_records
from overweave.network.units import address_unit, boot_unit
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan, RemoveFile, RemoveNetwork, Stage, Step

from . import agent_steps, backup_timer, docker_service
from .facts.cluster import ClusterFacts
from .host_facts import StoreHost
from .stores import consul, etcd

TEARDOWN_REASON = "the deployment created it"


def plan_teardown(facts: FleetFacts, *, alone: bool = False) -> Plan:
    """Plan the removal of the overlay, and of the store unless other networks need it.

    The network is removed while the store still answers, and the store before its engine restarts.

    Pass ``alone`` if other hosts are dead. Their stale endpoints block the network's removal, so it is left
    to disappear with the store.
    """
    network_phases = () if alone else (remove_network,)
    store_phases = (
        ()
        if _store_has_other_networks(facts)
        else (remove_store_and_configuration, remove_images_and_records)
    )
    return make_plan_of((remove_anchors_and_probes, *network_phases, *store_phases), facts)


def remove_anchors_and_probes(facts: FleetFacts) -> Stage:
    """Plan removing the idle containers that keep the hosts on the overlay, and leftover test containers."""
    probes = (step for host in facts.hosts.values() for step in remove_left_over_probes(host))
    return Stage("probes and anchors", (*remove_anchors(facts, TEARDOWN_REASON), *probes))


def remove_network(facts: FleetFacts) -> Stage:
    """Plan the overlay's removal on one host, which removes it for all hosts."""
    name = facts.fleet.network.name
    hosts = [
        h for h in facts.fleet.names if any(n.name == name for n in _list_global_overlays(facts.hosts[h]))
    ]
    return Stage("network", tuple(RemoveNetwork(host, "it was asked for", name) for host in hosts[:1]))


def remove_store_and_configuration(facts: FleetFacts) -> Stage:
    """Plan to remove the store with its data, and to restart the engines without it."""
    store_is_down = facts.part(ClusterFacts).led_store is None
    steps = (
        step
        for name in facts.fleet.names
        for step in plan_host_restore(facts.hosts[name], store_is_down=store_is_down)
    )
    return Stage("store and configuration", tuple(steps))


def _list_global_overlays(host: HostFacts) -> list[NetworkFact]:
    return [network for network in host.networks if network.driver == "overlay" and network.scope == "global"]


def must_keep_store(facts: FleetFacts) -> bool:
    """Return whether the store survives the teardown, because it is external or other overlays use it."""
    return bool(facts.fleet.store.external) or _store_has_other_networks(facts)


def _store_has_other_networks(facts: FleetFacts) -> bool:
    """Return whether Overweave's own store holds overlays besides the fleet's network, and so must stay.
    It is False for an external store, which is never removed anyway."""
    network_name = facts.fleet.network.name
    return not facts.fleet.store.external and any(
        network.name != network_name
        for host in facts.hosts.values()
        for network in _list_global_overlays(host)
    )


def plan_host_restore(host: HostFacts, *, store_is_down: bool = False) -> list[Step]:
    """Return the steps that remove Overweave's systemd units, the store, docker_gwbridge and Docker's
    cluster flags from a host. Containers on networks, images and the note of the host's original state are
    left.

    With ``store_is_down``, the bridge is removed after Docker's restart: without a store, the endpoints of
    removed containers stay on the bridge until then.
    """
    bridge = remove_gateway_bridge(host, TEARDOWN_REASON)
    steps = [
        *boot_unit.plan_boot_unit_removal(host.name, host.boot),
        *address_unit.plan_unit_removal(host.name, host.address_unit),
        *remove_store(host, TEARDOWN_REASON),
        *(() if store_is_down else bridge),
    ]
    unit = host.unit
    if isinstance(unit, DockerUnit):
        steps += docker_service.plan_drop_in_removal(host, unit, TEARDOWN_REASON)
        has_flags = any(argument.startswith("--cluster-") for argument in unit.arguments)
        if (unit.drop_in or has_flags) and "--cluster-" not in unit.environment:
            steps.append(make_restart_step(host.name, "without the cluster flags", host.engine))
    return [*steps, *(bridge if store_is_down else ())]


def remove_store(host: HostFacts, why: str) -> list[Step]:
    """Return the steps that remove a host's store server or agent, with its data and all files that only the
    store needs."""
    steps = [
        *backup_timer.plan_backup_timer_removal(host.name, host.part(StoreHost).backup, why),
        *agent_steps.plan_store_agent_removal(host, why),
    ]
    steps += [
        RemoveFile(host.name, why, path, with_folder=True)
        for path in sorted(host.part(StoreHost).credentials.files)
    ]
    if host.part(StoreHost).store_config:
        path = etcd.CONFIG if etcd.is_etcd_config(host.part(StoreHost).store_config) else consul.CONFIG
        steps.append(RemoveFile(host.name, why, path, with_folder=True))
    return steps
