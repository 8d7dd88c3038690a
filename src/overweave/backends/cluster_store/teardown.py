"""Undo a deployment with a cluster store, phase by phase. Pure."""

from __future__ import annotations

from overweave.overlay import address_unit, boot_unit
from overweave.overlay.network import remove_anchors, remove_gateway_bridge, remove_left_over_probes
from overweave.overlay.phases import make_plan_of
from overweave.overlay.planner import remove_images_and_records
from overweave.overlay.restarts import restart
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan, RemoveFile, RemoveNetwork, Stage, Step
from overweave.remote.stores import consul, etcd

from . import agent_steps, backup_timer, drop_in

WHY = "the deployment created it"


def teardown(facts: FleetFacts, *, alone: bool = False) -> Plan:
    """The network is removed while the store still answers, and the store before its engine restarts.

    ``alone``: other hosts are dead. Their endpoints keep the network, so it goes with the store."""
    of_network = () if alone else (remove_network,)
    of_store = (
        ()
        if _store_has_other_networks(facts)
        else (remove_store_and_configuration, remove_images_and_records)
    )
    return make_plan_of((remove_anchors_and_probes, *of_network, *of_store), facts)


def remove_anchors_and_probes(facts: FleetFacts) -> Stage:
    """Remove the anchors, and probes that a proof has left."""
    probes = (step for host in facts.hosts.values() for step in remove_left_over_probes(host))
    return Stage("probes and anchors", (*remove_anchors(facts, WHY), *probes))


def remove_network(facts: FleetFacts) -> Stage:
    """Remove the network, on one host for all."""
    name = facts.fleet.network.name
    hosts = [h for h in facts.fleet.names if any(n.name == name for n in _shared_networks(facts.hosts[h]))]
    return Stage("network", tuple(RemoveNetwork(host, "it was asked for", name) for host in hosts[:1]))


def remove_store_and_configuration(facts: FleetFacts) -> Stage:
    """Remove the store with its data, and restart the engines without it."""
    silent = facts.led_store is None
    steps = (step for name in facts.fleet.names for step in restore_host(facts.hosts[name], silent=silent))
    return Stage("store and configuration", tuple(steps))


def _shared_networks(host: HostFacts) -> list[NetworkFact]:
    return [network for network in host.networks if network.driver == "overlay" and network.scope == "global"]


def store_stays(facts: FleetFacts) -> bool:
    return bool(facts.fleet.store.external) or _store_has_other_networks(facts)


def _store_has_other_networks(facts: FleetFacts) -> bool:
    """Whether other networks need the store. It stays until the last of them is removed. An external store
    always stays."""
    own = facts.fleet.network.name
    return not facts.fleet.store.external and any(
        network.name != own for host in facts.hosts.values() for network in _shared_networks(host)
    )


def restore_host(host: HostFacts, *, silent: bool = False) -> list[Step]:
    """Remove what a deployment made on one host, except containers on networks, images, and the record of how
    the host was. While the store is ``silent``, the engine keeps the endpoints of removed containers on its
    bridge, until it has restarted."""
    bridge = remove_gateway_bridge(host, WHY)
    steps = [
        *boot_unit.remove(host.name, host.boot),
        *address_unit.remove(host.name, host.address_unit),
        *remove_store(host, WHY),
        *(() if silent else bridge),
    ]
    unit = host.unit
    if isinstance(unit, Unit):
        steps += drop_in.remove(host, unit, WHY)
        has_flags = any(argument.startswith("--cluster-") for argument in unit.arguments)
        if (unit.drop_in or has_flags) and "--cluster-" not in unit.environment:
            steps.append(restart(host.name, "without the cluster flags", host.engine))
    return [*steps, *(bridge if silent else ())]


def remove_store(host: HostFacts, why: str) -> list[Step]:
    """Remove a host's part of the store, with its data and all files that only the store needs."""
    steps = [*backup_timer.remove(host.name, host.backup, why), *agent_steps.remove(host, why)]
    steps += [RemoveFile(host.name, why, path, with_folder=True) for path in sorted(host.credentials.files)]
    if host.store_config:
        path = etcd.CONFIG if etcd.is_config(host.store_config) else consul.CONFIG
        steps.append(RemoveFile(host.name, why, path, with_folder=True))
    return steps
