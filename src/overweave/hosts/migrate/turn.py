"""A host's turn in a migration, and what all turns need to know. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property

from overweave.core.model import SWARM, Fleet
from overweave.overlay.addresses import Advertise, addresses
from overweave.overlay.backend import with_backend
from overweave.overlay.network import users_containers
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.migration import MoveNote, Moving, Overlay
from overweave.remote.steps import Plan


@dataclass(frozen=True)
class Turn:
    """``host`` is "" for a turn of all hosts. ``stops``: the users' containers that stop meanwhile.
    ``proves``: the hosts whose pairs must be green afterwards, none if there is no pair yet."""

    host: str
    plan: Plan
    stops: tuple[str, ...] = ()
    proves: tuple[str, ...] = ()


@dataclass(frozen=True)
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

    @cached_property
    def notes(self) -> Mapping[str, MoveNote]:
        """The notes of all hosts, existing or still to be written."""
        return {name: self._note(name) for name in self.fleet.names}

    @property
    def networks(self) -> Mapping[str, Overlay]:
        return next(iter(self.notes.values())).networks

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
        return next(iter(self.notes.values())).managers

    def host(self, name: str) -> HostFacts:
        return self.facts.hosts[name]

    def joined(self, name: str) -> bool:
        return self.host(name).member.there

    def has_flags(self, name: str) -> bool:
        """Whether the host's engine uses a store, or will from its next start."""
        unit = self.host(name).unit
        return isinstance(unit, Unit) and unit.will_use_store

    def uses_store(self, name: str) -> bool:
        unit = self.host(name).unit
        return isinstance(unit, Unit) and unit.uses_store

    def runs(self, name: str) -> bool:
        engine = self.host(name).engine
        return isinstance(engine, Engine) and engine.running

    def stops(self, name: str) -> tuple[str, ...]:
        """The users' containers that stop when the host's engine restarts."""
        engine = self.host(name).engine
        return users_containers(engine) if isinstance(engine, Engine) else ()

    def _note(self, name: str) -> MoveNote:
        move_note = self.state[name].note
        if move_note is not None:
            return move_note
        known = next((host.note for host in self.state.values() if host.note), None)
        unit = self.host(name).unit
        networks = {overlay.name: overlay for host in self.state.values() for overlay in host.networks}
        wanted = with_backend(replace(self.fleet, backend=SWARM), self.facts.hosts)
        return MoveNote(
            networks=known.networks if known else networks,
            containers=dict(self.state[name].containers),
            drop_in=unit.drop_in if isinstance(unit, Unit) else "",
            managers=known.managers if known else wanted.managers,
        )
