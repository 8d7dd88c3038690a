"""A host's turn in a migration, and what all turns need to know. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property

from overweave.core.frozen import frozen
from overweave.core.model import SWARM, Fleet
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import with_backend
from overweave.network.engines.restarts import list_user_containers
from overweave.network.underlay.addresses import choose_advertise_addresses
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.swarm.migration import MigrationFacts, MigrationRecord, StoreOverlay
from overweave.remote.facts.system.before import MIGRATION_FILE
from overweave.remote.steps import Plan, RemoveFile, Stage


@frozen
class MigrationTurn:
    """One part of a migration between cluster store and swarm: the plan that migrates one host, or a plan for
    all hosts.

    - ``host``: the host that migrates; "" if the plan is for all hosts.
    - ``stops``: the users' containers that stop while the plan runs.
    - ``proves``: the hosts that must pass a connectivity test afterwards; empty while only one host is on the
      target backend.
    """

    host: str
    plan: Plan
    stops: tuple[str, ...] = ()
    proves: tuple[str, ...] = ()


@frozen
class MigrationState:
    """The state of all hosts during a migration between a Consul cluster store and a swarm.

    - ``facts``: the facts about the hosts, gathered as if they all still used Consul.
    - ``state``: each host's progress in the migration, by host name.
    """

    facts: FleetFacts
    state: Mapping[str, MigrationFacts]

    @property
    def fleet(self) -> Fleet:
        return self.facts.fleet

    @cached_property
    def advertise(self) -> Mapping[str, Advertise]:
        """The address that each host advertises, by host name."""
        return choose_advertise_addresses(self.facts)[0]

    @property
    def nodes(self) -> frozenset[str]:
        """The names under which the hosts' Docker engines register in Consul."""
        return frozenset(advertise.node for advertise in self.advertise.values())

    @property
    def has_begun(self) -> bool:
        """Whether the migration has begun: some host has saved its earlier state for a rollback."""
        return any(host.note for host in self.state.values())

    @cached_property
    def records(self) -> Mapping[str, MigrationRecord]:
        """Each host's containers, networks and dockerd flags from before the migration: as saved on it, or
        else as they are now."""
        return {name: self._get_or_build_record(name) for name in self.fleet.names}

    @property
    def networks(self) -> Mapping[str, StoreOverlay]:
        """The Consul-backed overlay networks as they were before the migration, by name."""
        return next(iter(self.records.values())).networks

    @cached_property
    def order(self) -> tuple[str, ...]:
        """The host names in the order of migration to the swarm.

        Hosts that are already in the swarm come first, led by a manager. Hosts with a Consul server
        container come last, because restarting Docker stops that server.
        """
        names = sorted(
            self.fleet.names, key=lambda name: (not self.joined(name), name in self.store_container_hosts)
        )
        first = next((n for n in names if self.joined(n) and self.host(n).member.manager), "")
        first = first or next((n for n in names if n in self.managers), names[0])
        return (first, *(n for n in names if n != first))

    @property
    def store_container_hosts(self) -> tuple[str, ...]:
        """The hosts that run a Consul server as a container, which stops whenever Docker does."""
        return self.fleet.servers if self.fleet.store.runs_as_container else ()

    @property
    def managers(self) -> tuple[str, ...]:
        """The hosts that are to be the swarm's managers."""
        return next(iter(self.records.values())).managers

    def host(self, name: str) -> HostFacts:
        """Return the state that was read from the named host."""
        return self.facts.hosts[name]

    def joined(self, name: str) -> bool:
        """Return whether the host's engine is in a swarm."""
        return self.host(name).member.there

    def has_store_flags(self, name: str) -> bool:
        """Return whether the host's dockerd uses a cluster store, or will from its next start."""
        unit = self.host(name).unit
        return isinstance(unit, DockerUnit) and unit.will_use_store

    def list_containers_to_stop(self, name: str) -> tuple[str, ...]:
        """Return the users' containers that stop when the host's engine restarts."""
        return list_user_containers(self.host(name).engine)

    def remove_records(self, why: str) -> Stage:
        """Plan deleting the files in which the hosts saved their state from before the migration. ``why`` is
        the reason that the plan shows."""
        hosts = (name for name in self.fleet.names if self.state[name].note)
        return Stage("migration records", tuple(RemoveFile(name, why, MIGRATION_FILE) for name in hosts))

    def _get_or_build_record(self, name: str) -> MigrationRecord:
        """Return the pre-migration state that is saved on a host, or build it from the current state if none
        is saved yet."""
        recorded = self.state[name].note
        if recorded is not None:
            return recorded
        other_record = next((host.note for host in self.state.values() if host.note), None)
        networks = {overlay.name: overlay for host in self.state.values() for overlay in host.networks}
        wanted = with_backend(replace(self.fleet, backend=SWARM), self.facts.hosts)
        return MigrationRecord(
            networks=other_record.networks if other_record else networks,
            containers=dict(self.state[name].containers),
            drop_in=self.host(name).drop_in,
            managers=other_record.managers if other_record else wanted.managers,
        )
