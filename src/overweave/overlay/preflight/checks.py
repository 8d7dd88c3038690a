"""The checks of every backend. To add one, write a function and name it here."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from overweave.core.findings import Finding
from overweave.overlay import dead_engine
from overweave.overlay.backend_checks import merged
from overweave.overlay.interface.lookup import backend_of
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
    monitor,
    needed_ports,
    network,
    path_quality,
    paths,
    resources,
    routes,
    systemd,
    tunnel,
    tunnel_move,
)

Check = Callable[[FleetFacts], Iterable[Finding]]

CHECKS: tuple[Check, ...] = (
    migration.under_way,
    dead_engine.findings,
    network.routed,
    addresses.advertised,
    tunnel.tools,
    tunnel.clones,
    tunnel.range_,
    tunnel.port,
    tunnel.endpoints,
    tunnel.reachability,
    tunnel_move.whole_fleet,
    tunnel_move.hosts,
    tunnel_move.split_packets,
    addresses.subnets,
    covered.gateway_bridges,
    identity.host_names,
    addresses.nat,
    routes.findings,
    addresses.resolvers,
    addresses.engine_pools,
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
    resources.disks,
    resources.clocks,
    resources.own_names,
    monitor.hosts,
    needed_ports.taken_ports,
    needed_ports.ports_of_monitors,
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


def findings(facts: FleetFacts, *, replace_network: bool = False) -> list[Finding]:
    """All findings, the most severe first, then from the lowest layer up."""
    chosen = merged(CHECKS, backend_of(facts.fleet).checks.preflight())
    checks = (*chosen, network.in_use if replace_network else network.attributes)
    return sorted((finding for check in checks for finding in check(facts)), key=rank)
