"""The checks of a network in use, for every backend. To add one, write a function and name it here."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from overweave.overlay.backend_checks import merged
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.layers import rank
from overweave.remote.facts.live import Live

from . import containers, endpoints, engines, forwarding, from_preflight, leftovers, monitors, tunnel
from .fault import Fault
from .places import Places, find

Check = Callable[[Live, Places], Iterable[Fault]]

CHECKS: tuple[Check, ...] = (
    engines.running,
    engines.threads,
    forwarding.devices,
    forwarding.entries,
    endpoints.duplicates,
    endpoints.macs,
    endpoints.gateways,
    endpoints.aliases,
    containers.without_network,
    containers.without_overlay,
    containers.check_network_modes,
    leftovers.devices,
    leftovers.namespaces,
    engines.booting,
    monitors.running,
    monitors.peers,
    from_preflight.preflight_findings,
    engines.journals,
)
OF_A_TUNNEL: tuple[Check, ...] = (tunnel.interfaces, tunnel.routes, tunnel.peers)


def faults(live: Live) -> list[Fault]:
    """All faults, the most severe first, then from the lowest layer up."""
    places = find(live)
    checks = merged(CHECKS, backend_of(live.fleet).checks.doctor())
    all_faults = [fault for check in (*OF_A_TUNNEL, *checks) for fault in check(live, places)]
    if live.fleet.open_firewall:
        from .firewall import with_missing_rules

        all_faults = list(with_missing_rules(all_faults, live))
    return sorted(all_faults, key=lambda fault: rank(fault.finding))
