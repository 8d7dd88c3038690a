"""The checks of preflight that need no packets, if what they find also harms an overlay in use."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Severity
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.layers import Layer, layer_of
from overweave.overlay.preflight import (
    addresses,
    advisories,
    exposed,
    firewall,
    foreign_vxlan,
    identity,
    kernel,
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
REPORTED = frozenset({"engine.installed"})
"""Doctor has checks of its own for these."""
SHOWN = frozenset({"firewall.rules", "tunnel.mtu"})
"""These notes also matter after a deployment."""
GATHERED_ONCE = (Layer.ROUTE, Layer.FIREWALL)
"""A second pass would judge the same facts again."""


def preflight_findings(live: Live, places: Places, *, besides: Check | None = None) -> Iterator[Fault]:
    """Leaves out notes that matter only before a deployment."""
    for check in (*OF_ALL, *backend_of(live.fleet).checks.preflight_in_doctor()):
        for finding in () if check is besides else check(live.facts):
            matters_now = finding.severity is not Severity.NOTE or finding.check in SHOWN
            if matters_now and finding.check not in REPORTED:
                yield Fault(finding, moment=0 if layer_of(finding.check) in GATHERED_ONCE else MOMENT)
