"""Tells the addresses that `up` has pinned from those that users have fixed, and finds their holders. Pure.

To an engine, both kinds are an endpoint's ``IPAMConfig``. But a pin is Overweave's choice, so a task gives it
up where a user's address would be a reason to refuse. A holder is an idle container that keeps Docker from
giving away an address which a service has left.
"""

from __future__ import annotations

from collections.abc import Collection

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import RemoveContainer


def find_holders(host: HostFacts, networks: Collection[str] | None = None) -> tuple[Container, ...]:
    """Return a host's holders on these networks, or on any. One that has lost its network counts for it."""
    holders = (c for c in host.containers if HOLD_LABEL in c.labels)
    return tuple(c for c in holders if networks is None or not {c.mode, *c.networks}.isdisjoint(networks))


def remove_holders(host: HostFacts, networks: Collection[str] | None, why: str) -> list[RemoveContainer]:
    """Return the steps that remove a host's holders from these networks, or with None from all."""
    return [RemoveContainer(host.name, why, holder.name) for holder in find_holders(host, networks)]


def is_pinned(facts: FleetFacts, host: str, name: str, network: str, address: str) -> bool:
    """Return whether the container ``name`` has this IPv4 address from `up`, as a pin or as a holder."""
    # Imported late: most deployments replace no network.
    from overweave.agent.model.pins import is_our_pin

    labels = next((c.labels for c in facts.hosts[host].containers if c.name == name), {})
    return is_our_pin(labels, facts.books.get(labels.get(PROJECT_LABEL, ""), {}), network, address)


def collect_service_addresses(facts: FleetFacts, network: str) -> set[str]:
    """Return the IPv4 addresses on a network that belong to services, also the idle ones."""
    return {address for book in facts.books.values() for address in book.get(network, ())}
