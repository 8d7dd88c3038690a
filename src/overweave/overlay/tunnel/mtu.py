"""How large the tunnel's packets are, and whether the paths below it pass them unfragmented."""

from __future__ import annotations

from dataclasses import replace

from overweave.overlay.addresses import addresses, underlay_addresses
from overweave.overlay.network import existing_overlay, underlay_mtu
from overweave.overlay.path_mtu import ETHERNET, assumed
from overweave.overlay.session import Session
from overweave.remote.facts.between.path_mtu import find_bottleneck
from overweave.remote.facts.fleet import FleetFacts

from .connections import recorded_endpoints

WIREGUARD_OVERHEAD_IPV4 = 60
"""Bytes that WireGuard adds over IPv4. A new tunnel also leaves room for IPv6."""


def largest_inner_packet(facts: FleetFacts) -> int:
    """Bytes of the largest packet that the overlay sends into the tunnel, or will."""
    fleet = facts.fleet
    if fleet.tunnel and fleet.tunnel.keeping:
        # Such a tunnel is as wide as the interfaces below it, and only the network limits its packets.
        network = existing_overlay(facts)
        return fleet.network.mtu or (underlay_mtu(network) if network else 0)
    return max((advertise.mtu for advertise in addresses(facts)[0].values()), default=0)


def with_bottleneck(session: Session, facts: FleetFacts) -> FleetFacts:
    """The facts with the narrowest path between the endpoints of the survey, or else of the tunnel."""
    tunnel, own = facts.fleet.tunnel, underlay_addresses(facts)[0]
    if tunnel is None or not own:
        return facts
    size = min(advertise.mtu for advertise in own.values())
    if not facts.survey:
        # A tunnel that fits is confirmed by one packet for each pair, without a search.
        size = min(size, largest_inner_packet(facts) + WIREGUARD_OVERHEAD_IPV4)
    endpoints = facts.survey.reached if facts.survey else recorded_endpoints(facts)
    found = find_bottleneck(
        session.hosts, endpoints, port=tunnel.port, size=size, clock=session.clock, cancel=session.cancel
    )
    if (
        facts.survey
        and not (found and found.mtu <= ETHERNET)
        and not any(host.tunnel.settings for host in facts.hosts.values())
    ):
        found = assumed(facts, facts.survey.unmeasured) or found
    return replace(facts, bottleneck=found)
