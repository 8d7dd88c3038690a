"""The checks of a network in use, for every backend. To add one, write a function and name it here."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from overweave.fleet.fault import Fault
from overweave.fleet.interface.checks import merge_checks
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.layers import rank_finding
from overweave.fleet.places import Places, locate_containers
from overweave.remote.facts.live import Live

from . import (
    containers,
    endpoints,
    engines,
    forwarding,
    from_preflight,
    guard,
    host_traffic,
    leftovers,
    monitors,
    mtu_probing,
    names,
    networks,
    projects,
    proxies,
    tunnel,
)

Check = Callable[[Live, Places], Iterable[Fault]]

CHECKS: tuple[Check, ...] = (
    engines.check_engines_running,
    engines.check_storage_drivers,
    engines.check_stuck_threads,
    forwarding.check_namespaces_found,
    forwarding.check_vxlan_devices_up,
    forwarding.check_forwarding_entries,
    endpoints.check_duplicate_addresses,
    endpoints.check_duplicate_macs,
    endpoints.check_gateway_conflicts,
    names.check_alias_collisions,
    networks.check_fleet_networks,
    containers.check_missing_networks,
    containers.check_detached_containers,
    containers.check_network_modes,
    containers.check_sidecars,
    projects.check_undeployed_networks,
    projects.check_split_volumes,
    proxies.check_proxies,
    leftovers.check_leftover_devices,
    leftovers.check_leftover_namespaces,
    engines.check_boot_units,
    guard.check_guards,
    mtu_probing.check_mtu_probing,
    monitors.check_monitors_running,
    monitors.check_monitor_peers,
    host_traffic.check_host_traffic,
    from_preflight.run_preflight_checks,
    engines.check_engine_journals,
)
TUNNEL_CHECKS: tuple[Check, ...] = (
    tunnel.check_tunnel_interfaces,
    tunnel.check_tunnel_routes,
    tunnel.check_tunnel_peers,
)


def run_doctor_checks(live: Live) -> list[Fault]:
    """Run all checks and return their faults: the most severe first, then from the lowest layer up."""
    places = locate_containers(live)
    checks = merge_checks(CHECKS, backend_of(live.fleet).checks.doctor())
    all_faults = [fault for check in (*TUNNEL_CHECKS, *checks) for fault in check(live, places)]
    if live.fleet.open_firewall:
        from .firewall import add_firewall_repairs

        all_faults = list(add_firewall_repairs(all_faults, live))
    return sorted(all_faults, key=lambda fault: rank_finding(fault.finding))
