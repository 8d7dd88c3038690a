"""All checks of a network in use. To add one, write a function and name it here."""

from __future__ import annotations

from collections.abc import Callable

from overweave.backends.cluster_store.doctor import backups, certificates, former_places, gossip
from overweave.backends.swarm.doctor import ingress, swarm
from overweave.overlay.layers import rank
from overweave.remote.facts.live import Live

from . import (
    aliases,
    capacity,
    endpoints,
    engines,
    forwarding,
    leftovers,
    standing,
    stopped,
    tunnel,
    unplugged,
)
from .fault import Fault
from .places import Places, find

Check = Callable[[Live, Places], list[Fault]]

CHECKS: tuple[Check, ...] = (
    engines.running,
    engines.store,
    engines.parts,
    engines.registered,
    engines.advertised,
    engines.threads,
    gossip.whole,
    gossip.silent,
    engines.forgotten,
    forwarding.devices,
    forwarding.rows,
    former_places.remembered,
    endpoints.stale,
    endpoints.unrecorded,
    endpoints.duplicates,
    endpoints.macs,
    endpoints.gateways,
    endpoints.unheld,
    endpoints.names,
    aliases.shared,
    stopped.without_network,
    unplugged.without_overlay,
    leftovers.devices,
    leftovers.namespaces,
    capacity.addresses,
    capacity.values,
    capacity.unreadable,
    endpoints.unseen,
    engines.booting,
    standing.preflight_findings,
    backups.scheduled,
    certificates.ending,
    engines.journals,
)


OF_A_STORE = frozenset(
    {
        engines.store,
        engines.parts,
        engines.registered,
        engines.advertised,
        engines.forgotten,
        gossip.whole,
        gossip.silent,
        former_places.remembered,
        endpoints.stale,
        endpoints.unrecorded,
        endpoints.unheld,
        endpoints.unseen,
        capacity.addresses,
        capacity.values,
        capacity.unreadable,
        backups.scheduled,
        certificates.ending,
    }
)
"""A swarm has no use for these checks: it keeps such records itself, and shows them to nobody."""
OF_A_TUNNEL: tuple[Check, ...] = (tunnel.interfaces, tunnel.routes, tunnel.peers)
OF_A_SWARM: tuple[Check, ...] = (
    swarm.locked,
    swarm.managers,
    swarm.strayed,
    swarm.nodes,
    swarm.closed,
    ingress.ingress,
    swarm.certificates,
    swarm.gossip,
    capacity.of_swarm,
)


def faults(live: Live) -> list[Fault]:
    """All faults, the most severe first, then from the lowest layer up."""
    places = find(live)
    checks = (*OF_A_SWARM, *(c for c in CHECKS if c not in OF_A_STORE)) if live.fleet.in_swarm else CHECKS
    all_faults = [fault for check in (*OF_A_TUNNEL, *checks) for fault in check(live, places)]
    return sorted(all_faults, key=lambda fault: rank(fault.finding))
