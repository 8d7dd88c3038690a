"""All checks. To add one, write a function and name it here."""

from __future__ import annotations

from collections.abc import Callable

from overweave.backends.cluster_store.preflight import (
    docker_config,
    engine,
    external_store,
    store,
    store_program,
    store_records,
)
from overweave.backends.swarm.preflight import swarm, swarm_nodes
from overweave.core.findings import Finding
from overweave.overlay import dead_engine
from overweave.overlay.layers import rank
from overweave.remote.facts.fleet import FleetFacts

from . import (
    addresses,
    advisories,
    covered,
    exposed,
    firewall,
    foreign_vxlan,
    identity,
    kernel,
    migration,
    network,
    path_quality,
    paths,
    resources,
    routes,
    systemd,
    taken_ports,
    tunnel,
    tunnel_move,
)

Check = Callable[[FleetFacts], list[Finding]]

CHECKS: tuple[Check, ...] = (
    migration.under_way,
    dead_engine.findings,
    addresses.advertised,
    tunnel.tools,
    tunnel.clones,
    tunnel.range_,
    tunnel.port,
    tunnel.endpoints,
    tunnel.ways,
    tunnel_move.whole_fleet,
    tunnel_move.hosts,
    tunnel_move.split_packets,
    engine.store_support,
    docker_config.configurations,
    addresses.subnets,
    covered.gateway_bridges,
    covered.pools,
    store.kinds,
    store.elsewhere,
    store.ways_to_ports,
    external_store.ours,
    external_store.reached,
    store_records.records,
    identity.host_names,
    store.place,
    store_program.programs,
    addresses.nat,
    routes.findings,
    addresses.resolvers,
    addresses.room,
    covered.by_bridges,
    covered.by_overlays,
    identity.machine_ids,
    identity.engine_ids,
    systemd.engine_condition,
    systemd.service_condition,
    advisories.engines,
    kernel.links,
    kernel.encryption,
    kernel.settings,
    kernel.neighbours,
    kernel.checksums,
    firewall.rules,
    firewall.tunnel_port,
    firewall.flavours,
    firewall.engine_chains,
    exposed.ports,
    store.servers,
    store.ports,
    resources.disks,
    resources.clocks,
    resources.own_names,
    taken_ports.ports,
    foreign_vxlan.ports,
    foreign_vxlan.vnis,
    foreign_vxlan.next_vnis,
    paths.measured,
    paths.paths,
    path_quality.sizes,
    path_quality.loss,
    path_quality.round_trips,
    path_quality.echoes,
)


OF_A_STORE = frozenset(
    {
        engine.store_support,
        docker_config.configurations,
        store.kinds,
        store.elsewhere,
        store.ways_to_ports,
        external_store.ours,
        external_store.reached,
        store_records.records,
        store.place,
        store_program.programs,
        store.servers,
        store.ports,
    }
)
"""A swarm has no use for these checks: it needs no change of an engine's configuration."""
OF_A_SWARM: tuple[Check, ...] = (
    swarm.engine_support,
    swarm.new_settings,
    swarm.membership,
    swarm.network_name,
    swarm_nodes.known_by,
    swarm_nodes.availability,
    path_quality.room_for_ipv6,
)


def findings(facts: FleetFacts, *, replace_network: bool = False) -> list[Finding]:
    """All findings, the most severe first, then from the lowest layer up."""
    chosen = (*OF_A_SWARM, *(c for c in CHECKS if c not in OF_A_STORE)) if facts.fleet.in_swarm else CHECKS
    checks = (*chosen, network.in_use if replace_network else network.attributes)
    all_findings = [finding for check in checks for finding in check(facts)]
    return sorted(all_findings, key=rank)
