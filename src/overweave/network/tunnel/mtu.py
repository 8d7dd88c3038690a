"""How large the tunnel's packets are, and whether the paths below it pass them unfragmented."""

from __future__ import annotations

from dataclasses import replace

from overweave.fleet.session import Session
from overweave.network.planning.network import compute_needed_underlay_mtu, find_existing_overlay
from overweave.network.underlay.addresses import choose_advertise_addresses, choose_underlay_addresses
from overweave.network.underlay.path_mtu import ETHERNET_MTU, assume_router_bottleneck
from overweave.remote.facts.between.path_mtu import find_bottleneck
from overweave.remote.facts.fleet import FleetFacts

from .connections import get_recorded_endpoints

WIREGUARD_OVERHEAD_IPV4 = 60
"""Bytes that WireGuard adds over IPv4. A new tunnel also leaves room for IPv6."""


def compute_max_inner_packet(facts: FleetFacts) -> int:
    """Return the bytes of the largest packet that the overlay sends, or will send, into the tunnel."""
    fleet = facts.fleet
    if fleet.tunnel and fleet.tunnel.keeping:
        # Such a tunnel is as wide as the interfaces below it, and only the network limits its packets.
        network = find_existing_overlay(facts)
        return fleet.network.mtu or (compute_needed_underlay_mtu(network) if network else 0)
    return max((advertise.mtu for advertise in choose_advertise_addresses(facts)[0].values()), default=0)


def measure_tunnel_bottleneck(session: Session, facts: FleetFacts) -> FleetFacts:
    """Measure the smallest path MTU between the hosts' WireGuard endpoints, and return the facts with it.
    Endpoints that preflight has just found take precedence over the configured ones."""
    tunnel, underlay = facts.fleet.tunnel, choose_underlay_addresses(facts)[0]
    if tunnel is None or not underlay:
        return facts
    size = min(advertise.mtu for advertise in underlay.values())
    if not facts.survey:
        # A tunnel that fits is confirmed by one packet for each pair, without a search.
        size = min(size, compute_max_inner_packet(facts) + WIREGUARD_OVERHEAD_IPV4)
    endpoints = facts.survey.reached if facts.survey else get_recorded_endpoints(facts)
    narrowest = find_bottleneck(
        session.hosts, endpoints, port=tunnel.port, size=size, clock=session.clock, cancel=session.cancel
    )
    if (
        facts.survey
        and not (narrowest and narrowest.mtu <= ETHERNET_MTU)
        and not any(host.tunnel.settings for host in facts.hosts.values())
    ):
        narrowest = assume_router_bottleneck(facts, facts.survey.unmeasured) or narrowest
    return replace(facts, bottleneck=narrowest)
