"""What the agent of each host has to know of the fleet. Pure."""

from __future__ import annotations

from overweave.agent.check.measurements import DISCARD_PORT
from overweave.agent.model.probe_messages import ProbeSettings
from overweave.agent.model.records import Host
from overweave.core.ip import is_ipv6
from overweave.fleet.interface.lookup import backend_of
from overweave.network.underlay.addresses import choose_underlay_addresses
from overweave.network.underlay.tunnel_interface import assign_tunnel_addresses
from overweave.remote.facts.fleet import FleetFacts


def build_agent_settings(facts: FleetFacts, *, leaves_tunnel: bool = False) -> dict[str, ProbeSettings]:
    """Return the probe agent's settings (peer hosts, egress targets, tolerated failures) for each host
    whose underlay address is known. With ``leaves_tunnel``, build them as if the WireGuard tunnel were
    already removed."""
    fleet, underlay = facts.fleet, choose_underlay_addresses(facts)[0]
    in_tunnel = fleet.tunnel and not leaves_tunnel
    tunnel_addresses = assign_tunnel_addresses(fleet, facts.hosts) if in_tunnel else {}
    # Firewalls let the gossip pass between hosts, but a tunnel closes its port outside. Never ssh's port:
    # a firewall that limits its rate would lock the host out.
    port = DISCARD_PORT if in_tunnel else backend_of(fleet).data_path.probe_port

    def make_host_record(name: str, address: str) -> Host:
        """Describe a host as a probe target: its IPv4 address, the port to probe, and its address inside any
        tunnel."""
        inner = str(tunnel_addresses[name].ip) if name in tunnel_addresses else address
        return Host(name, "" if is_ipv6(address) else address, port, inner)

    routers = backend_of(fleet).routers(facts)
    as_seen_by_peers = {
        name: make_host_record(name, routers.get(name, underlay[name].address))
        for name in fleet.names
        if name in underlay
    }
    return {
        name: ProbeSettings(
            name,
            tuple((as_seen_by_peers | {name: make_host_record(name, underlay[name].address)}).values()),
            fleet.check.egress,
            fleet.check.accept,
        )
        for name in as_seen_by_peers
    }
