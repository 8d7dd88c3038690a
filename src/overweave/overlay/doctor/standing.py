"""The checks of preflight that need no packets, if what they find also harms an overlay in use."""

from __future__ import annotations

from overweave.backends.cluster_store.preflight import docker_config
from overweave.backends.swarm.preflight import swarm, swarm_nodes
from overweave.core.findings import Severity
from overweave.overlay.layers import Layer, layer_of
from overweave.overlay.preflight import (
    addresses,
    advisories,
    covered,
    exposed,
    firewall,
    foreign_vxlan,
    identity,
    kernel,
    path_quality,
    resources,
    routes,
    tunnel,
    tunnel_move,
)
from overweave.overlay.preflight.checks import Check
from overweave.remote.facts.live import Live

from .fault import MOMENT, Fault
from .places import Places

OF_ALL: tuple[Check, ...] = (
    identity.host_names,
    addresses.nat,
    routes.findings,
    advisories.engines,
    kernel.links,
    kernel.encryption,
    kernel.settings,
    kernel.neighbours,
    firewall.rules,
    firewall.tunnel_port,
    firewall.flavours,
    firewall.engine_chains,
    exposed.ports,
    foreign_vxlan.ports,
    foreign_vxlan.next_vnis,
    tunnel.clones,
    tunnel_move.split_packets,
    resources.disks,
    resources.clocks,
)
OF_A_STORE: tuple[Check, ...] = (docker_config.configurations,)
OF_A_SWARM: tuple[Check, ...] = (
    swarm.engine_support,
    swarm.new_settings,
    swarm_nodes.known_by,
    path_quality.room_for_ipv6,
    covered.by_overlays,
)
TOLD = frozenset({"engine.installed"})
"""Doctor has checks of its own for these."""
SHOWN = frozenset({"firewall.rules", "tunnel.mtu"})
"""These notes also matter after a deployment."""
GATHERED_ONCE = (Layer.ROUTE, Layer.FIREWALL)
"""A second look would judge the same facts again."""


def preflight_findings(live: Live, places: Places) -> list[Fault]:
    """Leaves out notes that matter only before a deployment."""
    checks = (*OF_ALL, *(OF_A_SWARM if live.fleet.in_swarm else OF_A_STORE))
    return [
        Fault(finding, moment=0 if layer_of(finding.check) in GATHERED_ONCE else MOMENT)
        for check in checks
        for finding in check(live.facts)
        if finding.check not in TOLD and (finding.severity is not Severity.NOTE or finding.check in SHOWN)
    ]
