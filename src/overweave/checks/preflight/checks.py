"""The checks of every backend. To add one, write a function and name it here."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from overweave.core.findings import Finding
from overweave.fleet.interface.checks import merge_checks
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.layers import rank_finding
from overweave.network.engines import dead_engine, needs
from overweave.network.planning.fence import drop_fence_effects
from overweave.remote.facts.fleet import FleetFacts

from . import (
    addresses,
    advisories,
    encryption,
    exposed,
    firewall,
    firewall_tunnel,
    foreign_vxlan,
    forwarding,
    hidden_containers,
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
    subnet_overlaps,
    systemd,
    tunnel,
    tunnel_move,
)

Check = Callable[[FleetFacts], Iterable[Finding]]

CHECKS: tuple[Check, ...] = (
    migration.check_no_migration_running,
    needs.check_engine_needs,
    dead_engine.check_dead_engines,
    network.check_routed_only_features,
    addresses.check_advertise_addresses,
    encryption.check_tunnel_before_public_address,
    encryption.check_networks_have_ipsec,
    encryption.check_declined_tunnel_absent,
    tunnel.check_wireguard_available,
    tunnel.check_unique_tunnel_keys,
    tunnel.check_tunnel_subnet,
    tunnel.check_tunnel_port_free,
    tunnel.check_endpoints_resolve,
    tunnel.check_tunnel_reachability,
    tunnel_move.check_whole_fleet_moves,
    tunnel_move.check_hosts_can_move,
    tunnel_move.check_tunnel_fragmentation,
    addresses.check_subnet_overlaps,
    subnet_overlaps.check_gateway_bridge_subnet,
    identity.check_unique_host_names,
    addresses.check_virtualbox_nat,
    routes.check_routes,
    addresses.check_resolvers_outside_subnet,
    addresses.check_engine_address_pools,
    addresses.check_subnet_size,
    subnet_overlaps.check_bridge_overlaps,
    subnet_overlaps.check_overlay_overlaps,
    identity.check_unique_machine_ids,
    identity.check_unique_engine_ids,
    systemd.check_engine_configuration,
    systemd.check_engine_units,
    hidden_containers.check_hidden_containers,
    advisories.check_engine_advisories,
    advisories.check_engines_tested,
    kernel.check_kernel_link_types,
    kernel.check_esp_support,
    kernel.check_kernel_settings,
    kernel.check_neighbour_table_size,
    kernel.check_checksum_offload,
    firewall.check_firewall_rules,
    firewall_tunnel.check_tunnel_firewall,
    firewall.check_mixed_iptables,
    forwarding.check_forwarding,
    exposed.check_exposed_ports,
    resources.check_disk_space,
    resources.check_clock_skew,
    resources.check_own_name_resolves,
    monitor.check_monitor_prerequisites,
    needed_ports.check_required_ports_free,
    needed_ports.check_monitor_ports,
    foreign_vxlan.check_vxlan_port_conflicts,
    foreign_vxlan.check_vni_conflicts,
    foreign_vxlan.check_upcoming_vni_conflicts,
    paths.check_paths_measured,
    paths.check_path_reachability,
    path_quality.check_path_mtus,
    path_quality.check_packet_loss,
    path_quality.check_round_trip_times,
    path_quality.check_icmp_echo,
)


def run_preflight_checks(facts: FleetFacts, *, replace_network: bool = False) -> list[Finding]:
    """Run all preflight checks, and return their findings: the most severe first, then from the lowest layer
    up."""
    chosen = merge_checks(CHECKS, backend_of(facts.fleet).checks.preflight())
    checks = (
        *chosen,
        network.check_replaced_network_unused if replace_network else network.check_network_attributes,
    )
    findings = drop_fence_effects(facts, (finding for check in checks for finding in check(facts)))
    return sorted(findings, key=rank_finding)
