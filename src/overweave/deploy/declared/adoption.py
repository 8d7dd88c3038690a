"""What a new network of the fleet inherits from the local bridges whose place it takes. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from ipaddress import IPv4Address

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import (
    BRIDGE,
    EXTERNAL_LABEL,
    ICC_OPTION,
    OVERLAY,
    Subnet,
    WantedNetwork,
)
from overweave.core.errors import Refused
from overweave.core.ip import parse_ipv4_subnets
from overweave.network.engines.engine_defaults import get_default_option_keys
from overweave.network.planning.network_diff import DERIVED_BRIDGE_OPTIONS, IPV6_OPTION
from overweave.network.underlay.trusted_subnets import select_trusting
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.docker.networks import HostNetworks
from overweave.remote.facts.fleet import FleetFacts


def is_adoptable_bridge(fact: NetworkFact, network: WantedNetwork) -> bool:
    """Return whether ``fact`` is a local bridge whose place ``network`` may take.

    A project takes only what Compose has created for it. An external network takes any bridge of its name.
    """
    is_local_bridge = (fact.name, fact.driver, fact.scope) == (network.name, BRIDGE, "local")
    return (
        is_local_bridge
        and not fact.spans_hosts
        and network.is_fleet_wide
        and network.project in ("", fact.labels.get(PROJECT_LABEL))
    )


def describe_external_network(facts: FleetFacts, name: str) -> WantedNetwork:
    """Return the network that is wanted by its name alone. It has the settings of the bridges that it adopts,
    so that it is no more open than they are. Raises `Refused`."""
    network = WantedNetwork(name, OVERLAY, facts.fleet.names, labels={EXTERNAL_LABEL: "true"})
    for host, bridge in _find_bridges(facts, network).items():
        defaults = get_default_option_keys(facts.hosts[host], BRIDGE)
        if bridge.options.get(ICC_OPTION, "").lower() in ("false", "0") and ICC_OPTION not in defaults:
            message = (
                f"network {name} keeps its containers apart (`enable_icc`), and a network across hosts can't"
            )
            raise Refused(
                message, host=host, hint="to connect them, list it under `networks:` in the inventory"
            )
        ignored = {*defaults, *DERIVED_BRIDGE_OPTIONS}
        network = replace(
            network,
            internal=network.internal or bridge.internal,
            ipv6=network.ipv6 or (IPV6_OPTION not in defaults and any(":" in s for s in bridge.subnets)),
            options={**{k: v for k, v in bridge.options.items() if k not in ignored}, **network.options},
        )
    return network


def keep_fixed_addresses(
    network: WantedNetwork, facts: FleetFacts, on_hosts: Mapping[str, HostNetworks]
) -> WantedNetwork:
    """Return a new network with the fixed addresses of the containers that it adopts, and with their subnet
    unless it has its own."""
    for host, bridge in _find_bridges(facts, network).items():
        endpoints = (
            e for c in on_hosts[host].containers or () for e in c.endpoints if e.network == network.name
        )
        if fixed := [IPv4Address(endpoint.fixed) for endpoint in endpoints if endpoint.fixed]:
            subnets = tuple(Subnet(subnet, subnet[1]) for subnet in parse_ipv4_subnets(bridge.subnets))
            network = replace(network, subnets=network.subnets or subnets, fixed=(*network.fixed, *fixed))
    return network


def keep_trusted_ranges(
    network: WantedNetwork, facts: FleetFacts, projects: Iterable[ComposeProject]
) -> WantedNetwork:
    """Return a network with the projects' settings that trust the addresses of the bridges which it adopts,
    or those that it would have on one host."""
    if not (settings := [found for project in projects for found in project.trusted.get(network.name, ())]):
        return network
    bridges = _find_bridges(facts, network).values()
    former = [subnet for bridge in bridges for subnet in parse_ipv4_subnets(bridge.subnets)]
    return replace(network, trusted=select_trusting(settings, former))


def _find_bridges(facts: FleetFacts, network: WantedNetwork) -> dict[str, NetworkFact]:
    existing = ((host, fact) for host in facts.fleet.names for fact in facts.hosts[host].networks)
    return {host: fact for host, fact in existing if is_adoptable_bridge(fact, network)}
