"""A host's turn in a migration, and what all turns need to know. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import SWARM, Fleet
from overweave.overlay.addresses import Advertise, addresses
from overweave.overlay.interface.lookup import with_backend
from overweave.overlay.network import users_containers
from overweave.remote.facts.before import MOVE
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.migration import MigrationRecord, Moving, Overlay
from overweave.remote.steps import Plan, RemoveFile, Stage


@frozen
class Turn:
    """``host`` is "" for a turn of all hosts. ``stops``: the users' containers that stop meanwhile.
    ``proves``: the hosts whose pairs must be green afterwards, none if there is no pair yet."""

    host: str
    plan: Plan
    stops: tuple[str, ...] = ()
    proves: tuple[str, ...] = ()


@frozen
class Site:
    """The fleet during a migration. ``facts`` describe it with its store; ``state`` is how far each host has
    moved."""

    facts: FleetFacts
    state: Mapping[str, Moving]

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    @cached_property
    def advertise(self) -> Mapping[str, Advertise]:
        return addresses(self.facts)[0]

    @property
    def nodes(self) -> frozenset[str]:
        return frozenset(advertise.node for advertise in self.advertise.values())

    @property
    def has_begun(self) -> bool:
        return any(host.note for host in self.state.values())

    @cached_property
    def records(self) -> Mapping[str, MigrationRecord]:
        """How each host was before the migration, as recorded on it or still to be recorded."""
        return {name: self._record(name) for name in self.fleet.names}

    @property
    def networks(self) -> Mapping[str, Overlay]:
        return next(iter(self.records.values())).networks

    @cached_property
    def order(self) -> tuple[str, ...]:
        """Hosts that are already in the swarm come first, led by a manager. Hosts with the store come last,
        because it stops with their engines."""
        names = sorted(self.fleet.names, key=lambda name: (not self.joined(name), name in self.with_store))
        first = next((n for n in names if self.joined(n) and self.host(n).member.manager), "")
        first = first or next((n for n in names if n in self.managers), names[0])
        return (first, *(n for n in names if n != first))

    @property
    def with_store(self) -> tuple[str, ...]:
        return self.fleet.servers if self.fleet.store.in_engine else ()

    @property
    def managers(self) -> tuple[str, ...]:
        return next(iter(self.records.values())).managers

    def host(self, name: str) -> HostFacts:
        return self.facts.hosts[name]

    def joined(self, name: str) -> bool:
        return self.host(name).member.there

    def has_flags(self, name: str) -> bool:
        """Whether the host's engine uses a store, or will from its next start."""
        unit = self.host(name).unit
        return isinstance(unit, Unit) and unit.will_use_store

    def stops(self, name: str) -> tuple[str, ...]:
        return users_containers(self.host(name).engine)

    def remove_records(self, why: str) -> Stage:
        hosts = (name for name in self.fleet.names if self.state[name].note)
        return Stage("migration records", tuple(RemoveFile(name, why, MOVE) for name in hosts))

    def _record(self, name: str) -> MigrationRecord:
        recorded = self.state[name].note
        if recorded is not None:
            return recorded
        known = next((host.note for host in self.state.values() if host.note), None)
        networks = {overlay.name: overlay for host in self.state.values() for overlay in host.networks}
        wanted = with_backend(replace(self.fleet, backend=SWARM), self.facts.hosts)
        return MigrationRecord(
            networks=known.networks if known else networks,
            containers=dict(self.state[name].containers),
            drop_in=self.host(name).drop_in,
            managers=known.managers if known else wanted.managers,
        )
