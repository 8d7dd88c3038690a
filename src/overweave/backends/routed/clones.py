"""Tells a copy of a host's disk from the host itself, which may have got another address."""

from __future__ import annotations

from overweave.agent.model.routed_config import PEER_PORT, TUNNEL
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

from . import slices


def has_named_twin(facts: FleetFacts, name: str) -> bool:
    """Say whether another host of this run has the same identity in its settings."""
    identities = {
        host: config.local_member[:2]
        for host, config in slices.collect_configs(facts.fleet, facts.hosts).items()
    }
    return identities.pop(name, None) in identities.values()


def has_unnamed_original(session: Session, facts: FleetFacts, name: str) -> bool:
    """Say whether an agent answers at the address in a host's settings, though no host of this run has it."""
    config = facts.hosts[name].routed.config
    if not config or config.mode == TUNNEL:
        return False
    address = config.local_member.address
    if any(host.interfaces.find_by_address(address) for host in facts.hosts.values()):
        return False
    # Imported late: every deployment would wait for doctor's modules.
    from overweave.overlay.planning.leaving import list_reachable_addresses

    return bool(list_reachable_addresses(session, name, {address: PEER_PORT}))
