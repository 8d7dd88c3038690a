"""Which host forwards the tunnel's packets between two others, as their peers.conf say. Pure."""

from __future__ import annotations

from overweave.overlay.layers import Relays
from overweave.remote.facts.fleet import FleetFacts


def relays_of(facts: FleetFacts) -> Relays:
    tunnels = {name: host.tunnel for name, host in facts.hosts.items()}
    names = {str(tunnel.settings.address.ip): name for name, tunnel in tunnels.items() if tunnel.settings}
    return {
        frozenset((name, names[address])): names[entry.allowed[0]]
        for name, tunnel in tunnels.items()
        for entry in tunnel.entries
        for address in entry.allowed[1:]
        if address in names and entry.allowed[0] in names
    }
