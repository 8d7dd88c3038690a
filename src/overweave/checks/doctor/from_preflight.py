"""The checks of preflight that need no packets, if what they find also harms an overlay in use."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.checks.preflight import (
    addresses,
    advisories,
    encryption,
    exposed,
    firewall,
    firewall_tunnel,
    foreign_vxlan,
    identity,
    kernel,
    resources,
    routes,
    tunnel,
    tunnel_move,
)
from overweave.checks.preflight.checks import Check
from overweave.core.findings import Severity
from overweave.fleet.fault import FAULT_GRACE_SECONDS, Fault
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.layers import Layer, get_check_layer
from overweave.fleet.places import Places
from overweave.remote.facts.live import Live

SHARED_PREFLIGHT_CHECKS: tuple[Check, ...] = (
    identity.check_unique_host_names,
    addresses.check_virtualbox_nat,
    routes.check_routes,
    advisories.check_engine_advisories,
    kernel.check_kernel_link_types,
    kernel.check_esp_support,
    kernel.check_kernel_settings,
    kernel.check_neighbour_table_size,
    firewall.check_firewall_rules,
    firewall_tunnel.check_tunnel_firewall,
    firewall.check_mixed_iptables,
    exposed.check_exposed_ports,
    foreign_vxlan.check_vxlan_port_conflicts,
    foreign_vxlan.check_upcoming_vni_conflicts,
    encryption.check_public_traffic_encrypted,
    encryption.check_networks_have_ipsec,
    tunnel.check_unique_tunnel_keys,
    tunnel_move.check_tunnel_fragmentation,
    resources.check_disk_space,
    resources.check_clock_skew,
    resources.check_own_name_resolves,
)
COVERED_BY_DOCTOR = frozenset({"engine.installed"})
"""The findings for which doctor has its own checks."""
NOTES_KEPT = frozenset({"firewall.rules", "tunnel.mtu"})
"""The notes that still matter after a deployment."""
GATHERED_ONCE = (Layer.ROUTE, Layer.FIREWALL)
"""The layers whose facts are gathered only once, so that a second pass would judge the same facts again."""


def run_preflight_checks(live: Live, places: Places, *, skip: Check | None = None) -> Iterator[Fault]:
    """Run the preflight checks that apply to an overlay in use, except ``skip``. Notes that matter only
    before a deployment are left out."""
    for check in (*SHARED_PREFLIGHT_CHECKS, *backend_of(live.fleet).checks.preflight_in_doctor()):
        for finding in () if check is skip else check(live.facts):
            matters_now = finding.severity is not Severity.NOTE or finding.check in NOTES_KEPT
            if matters_now and finding.check not in COVERED_BY_DOCTOR:
                yield Fault(
                    finding,
                    moment=0 if get_check_layer(finding.check) in GATHERED_ONCE else FAULT_GRACE_SECONDS,
                )
