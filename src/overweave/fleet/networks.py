"""The fleet's list of networks: the main one, then those that every host must have beside it. Pure.

Whatever guards, proves, checks or repairs a network loops over `list_networks`.
"""

from __future__ import annotations

from dataclasses import replace

from overweave.core.declared_networks import (
    BRIDGE_NAME_OPTION,
    COMPOSE_LABEL,
    DECLARED_NETWORK_LABEL,
    EXTERNAL_LABEL,
)
from overweave.core.frozen import frozen
from overweave.core.ip import parse_ipv4_subnets
from overweave.core.model import ANCHOR_LABEL
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts

from .interface.lookup import backend_of, find_data_path


@frozen
class FleetNetwork:
    """A network that spans the fleet's hosts.

    - ``project``: the Compose project that it was created for; "" for the main and for an external network.
    - ``subnets``: its address ranges across all hosts.
    """

    name: str
    is_main: bool = False
    project: str = ""
    internal: bool = False
    subnets: tuple[str, ...] = ()
    ipv6: bool = False


def list_networks(facts: FleetFacts) -> tuple[FleetNetwork, ...]:
    """Return the fleet's networks, with the main one first."""
    main = facts.fleet.network
    further = (
        FleetNetwork(
            name,
            project=fact.labels.get(COMPOSE_LABEL, ""),
            internal=fact.internal,
            subnets=fact.subnets,
            ipv6=any(":" in subnet for subnet in fact.subnets),
        )
        for name, fact in sorted(find_fleet_networks(facts).items())
        if name != main.name
    )
    return FleetNetwork(main.name, is_main=True, subnets=(str(main.subnet),), ipv6=bool(main.ipv6)), *further


def list_anchored_networks(facts: FleetFacts) -> list[FleetNetwork]:
    """Return the main network, and the others that a deployment has given anchors, running or not."""
    return [
        network for network in list_networks(facts) if network.is_main or _has_anchor(facts, network.name)
    ]


def focus_on_network(facts: FleetFacts, network: FleetNetwork) -> FleetFacts:
    """Return the facts with this network as ``fleet.network``, for code that handles one network."""
    if network.is_main:
        return facts
    main = facts.fleet.network
    subnet = next(iter(parse_ipv4_subnets(network.subnets)), main.subnet)
    settings = replace(main, name=network.name, subnet=subnet, ipv6=network.ipv6, options={})
    return facts.with_fleet(replace(facts.fleet, network=settings))


def find_fleet_networks(facts: FleetFacts) -> dict[str, NetworkFact]:
    """Return each network but the main one by its name, as an up-to-date engine shows it, or would."""
    networks = backend_of(facts.fleet).list_further_networks(facts)
    return {network.name: network for network in reversed(networks) if _is_further_network(facts, network)}


def find_outdated_networks(facts: FleetFacts) -> list[tuple[str, NetworkFact]]:
    """Return (host, network) for each network that the fleet has removed or replaced without that host.

    Only a network that is a bridge on each host can stay behind. An overlay is one object for all hosts.
    """
    bridges = {
        name: fact.options.get(BRIDGE_NAME_OPTION) for name, fact in find_fleet_networks(facts).items()
    }
    return [
        (name, network)
        for name in facts.fleet.names
        for network in facts.hosts[name].networks
        if network.scope == "local"
        and _is_further_network(facts, network)
        and network.options.get(BRIDGE_NAME_OPTION) != bridges.get(network.name, "")
    ]


def _has_anchor(facts: FleetFacts, name: str) -> bool:
    return any(c.labels.get(ANCHOR_LABEL) == name for host in facts.hosts.values() for c in host.containers)


def _is_held_on_all_hosts(facts: FleetFacts, overlay: NetworkFact) -> bool:
    """Return whether every host is to have an anchor on an overlay of ours.

    One of the inventory has none if only services may join it, or until `apply-networks` has run after an
    upgrade or a migration. Workers rightly lack such a network.
    """
    return (
        COMPOSE_LABEL in overlay.labels
        or EXTERNAL_LABEL in overlay.labels
        or _has_anchor(facts, overlay.name)
    )


def _is_further_network(facts: FleetFacts, network: NetworkFact) -> bool:
    return (
        DECLARED_NETWORK_LABEL in network.labels
        and network.spans_hosts
        and (network.scope == "local" or _is_held_on_all_hosts(facts, network))
        # A routed fleet and a swarm can share hosts.
        and find_data_path(network).kind == backend_of(facts.fleet).data_path.kind
    )
