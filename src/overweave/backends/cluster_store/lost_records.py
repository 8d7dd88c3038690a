"""Containers on overlays that the store has no record of. Pure."""

from __future__ import annotations

from overweave.remote.facts.attachments import Attachment
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts

from . import agent as store_agent


def unrecorded_on(facts: FleetFacts) -> dict[str, tuple[Attachment, ...]]:
    """Running containers, by host, that are on an overlay or have an endpoint without a record in the store.
    Empty while the store does not answer.

    An engine lists its own networks, and those that the store has.
    """
    networks, endpoints = recorded(facts)
    if networks is None or endpoints is None:
        return {}
    unrecorded = {}
    for name, host in facts.hosts.items():
        if not isinstance(host.engine, Engine) or host.engine.swarm:
            continue
        listed = {network.id: network.scope for network in host.engine.networks}
        attachments = tuple(
            a
            for a in host.engine.attachments
            if a.running
            and a.endpoint
            and (
                a.endpoint not in endpoints and listed.get(a.network, "global") == "global"
                if a.network in networks
                # A network that the engine lists and the store does not have is in another store.
                else a.network not in listed
            )
        )
        if attachments:
            unrecorded[name] = attachments
    return unrecorded


def recorded(facts: FleetFacts) -> tuple[frozenset[str] | None, frozenset[str] | None]:
    """Ids of the networks and endpoints that the store has a record of; None while nobody knows."""
    if facts.store is not None and facts.store.leader:
        return facts.store.networks, facts.store.endpoints
    if facts.store is None and data_are_gone(facts):
        return frozenset(), frozenset()
    return None, None


def data_are_gone(facts: FleetFacts) -> bool:
    """Whether no host has a part of the store, or data of it. False while the engine of the store's host is
    down, because nobody knows then."""
    carrier = facts.hosts[facts.fleet.store_host.name].engine
    return (
        isinstance(carrier, Engine)
        and carrier.running
        and not any(
            store_agent.find_part(host) or store_agent.has_data(host) for host in facts.hosts.values()
        )
    )


def networks_are_gone(facts: FleetFacts) -> bool:
    """Whether containers are on networks that the store has no record of. Their engines remember the subnets,
    and can create no network until they restart (``Pool overlaps with other one``, measured)."""
    known = recorded(facts)[0] or frozenset()
    return any(a.network not in known for attachments in unrecorded_on(facts).values() for a in attachments)
