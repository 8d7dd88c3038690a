"""Tells a copy of a host's disk from the host itself, which may have got another address."""

from __future__ import annotations

from overweave.agent.model.routed_config import PEER_PORT, TUNNEL
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts

from . import slices
from .facts.routed import RoutedFacts


def has_named_twin(facts: FleetFacts, name: str) -> bool:
    """Return whether another host given to this command has the same member identity as host ``name``, as
    after cloning a disk."""
    identities = {
        host: config.local_member[:2]
        for host, config in slices.collect_configs(facts.fleet, facts.hosts).items()
    }
    return identities.pop(name, None) in identities.values()


def has_unnamed_original(session: Session, facts: FleetFacts, name: str) -> bool:
    """Return whether host ``name`` seems to be a clone of a running host that was not given to this command.

    The sign is that an agent answers at the address in its settings, though no given host has that address.
    """
    config = facts.hosts[name].part(RoutedFacts).config
    if not config or config.mode == TUNNEL:
        return False
    address = config.local_member.address
    if any(host.interfaces.find_by_address(address) for host in facts.hosts.values()):
        return False
    # Imported late: every deployment would wait for doctor's modules.
    from overweave.network.planning.leaving import list_reachable_addresses

    return bool(list_reachable_addresses(session, name, {address: PEER_PORT}))
