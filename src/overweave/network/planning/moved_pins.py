"""Pins the containers of the services that `up` runs, while they move to a new network. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from overweave.agent.model.addresses import can_pin, read_network
from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL, is_one_off
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps.endpoints import DetachContainer

from .address_pools import derive_address6, iter_free_addresses
from .pins import collect_service_addresses


def give_pins(
    facts: FleetFacts,
    successors: Mapping[tuple[str, str], Mapping[str, Any]],
    detached: Mapping[tuple[str, str], Sequence[DetachContainer]],
    adopted: Collection[tuple[str, str]],
) -> dict[tuple[str, str], list[DetachContainer]]:
    """Return the steps of each host and network, with a pin for each container of a service that `up` has
    started, unless it has an address of its own there. The ``adopted`` pairs of a project and a service
    count, too."""
    services = {*adopted}
    for project, placement in facts.placements.items():
        services.update((project, name) for name in placement["services"] if name not in placement["jobs"])
    taken = {network: _list_taken(facts, network) for _, network in detached}
    for step in (step for steps in detached.values() for step in steps):
        taken[step.network].update(step.fixed_addresses)

    def give_pin(step: DetachContainer) -> DetachContainer:
        labels = next((c.labels for c in facts.hosts[step.host].containers if c.name == step.container), {})
        service = labels.get(PROJECT_LABEL, ""), labels.get(SERVICE_LABEL, "")
        is_service = service in services and not is_one_off(labels)
        spec = successors[step.host, step.network]
        if not is_service or step.fixed_addresses or not can_pin(spec):
            return step
        network = read_network(spec)
        if not (address := next(iter_free_addresses(network, taken[step.network]), "")):
            return step
        taken[step.network].add(address)
        pins = {"IPv4Address": address, "IPv6Address": derive_address6(network, address)}
        asked = {**step.next_settings.get("IPAMConfig", {}), **pins}
        return replace(step, pins={key: value for key, value in asked.items() if value}, pinned_for=service)

    return {place: [*map(give_pin, steps)] for place, steps in detached.items()}


def _list_taken(facts: FleetFacts, network: str) -> set[str]:
    """Return the addresses that services, or the containers of other hosts, have on a network already."""
    attachments = (a for engine in facts.engines.values() for a in engine.attachments)
    used = {attachment.address for attachment in attachments if attachment.network_name == network}
    return used | collect_service_addresses(facts, network)
