"""Finds the further networks that every host of the fleet must have, whatever the inventory says. Pure.

These are the networks of Compose projects, and those that are a separate Docker network on each host.
"""

from __future__ import annotations

from overweave.core.declared_networks import COMPOSE_LABEL, DECLARED_NETWORK_LABEL
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts

from .interface.lookup import backend_of, find_data_path


def find_fleet_networks(facts: FleetFacts) -> dict[str, NetworkFact]:
    """Return each such network by its name, as the first host that has it shows it."""
    kind = backend_of(facts.fleet).data_path.kind
    return {
        network.name: network
        for name in reversed(facts.fleet.names)
        for network in facts.hosts[name].networks
        if DECLARED_NETWORK_LABEL in network.labels
        and network.spans_hosts
        and (COMPOSE_LABEL in network.labels or network.scope == "local")
        and find_data_path(network).kind == kind
    }
