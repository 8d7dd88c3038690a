"""What the agent of each host has to know of the fleet. Pure."""

from __future__ import annotations

from overweave.agent.measurements import DISCARD
from overweave.agent.records import Host, Settings
from overweave.core.ip import is_ipv6
from overweave.overlay.addresses import underlay_addresses
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.tunnel.interface import tunnel_interfaces
from overweave.remote.facts.fleet import FleetFacts


def settings_of(facts: FleetFacts, *, leaves_tunnel: bool = False) -> dict[str, Settings]:
    """For each host that has an address to advertise. ``leaves_tunnel``: as they are when that is gone."""
    fleet, own = facts.fleet, underlay_addresses(facts)[0]
    in_tunnel = fleet.tunnel and not leaves_tunnel
    inside = tunnel_interfaces(fleet, facts.hosts) if in_tunnel else {}
    # Firewalls let the gossip pass between hosts, but a tunnel closes its port outside. Never ssh's port:
    # a firewall that limits its rate would lock the host out.
    port = DISCARD if in_tunnel else backend_of(fleet).data_path.probe_port

    def host(name: str, address: str) -> Host:
        inner = str(inside[name].ip) if name in inside else address
        return Host(name, "" if is_ipv6(address) else address, port, inner)

    routers = backend_of(fleet).routers(facts)
    seen = {name: host(name, routers.get(name, own[name].address)) for name in fleet.names if name in own}
    return {
        name: Settings(
            name,
            tuple((seen | {name: host(name, own[name].address)}).values()),
            fleet.check.egress,
            fleet.check.accept,
        )
        for name in seen
    }
