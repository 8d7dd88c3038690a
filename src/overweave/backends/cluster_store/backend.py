"""A cluster store in Consul or etcd, for engines up to Docker 20.10."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

from overweave.core.engine_versions import FIRST_WITHOUT_A_STORE
from overweave.core.engine_versions import version as version_of
from overweave.core.errors import Refused
from overweave.core.model import IMAGES, Fleet
from overweave.overlay.addresses import known_addresses
from overweave.overlay.driver.backend import OverlayDriverBackend
from overweave.overlay.session import Session
from overweave.remote import certificates
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from . import deploy, gather, placement
from .connection import refuse_without_consul, store_client

if TYPE_CHECKING:
    from overweave.overlay.backend_checks import Checks
    from overweave.overlay.backend_removal import Removal
    from overweave.overlay.interface.status import Status


PROVEN = "overweave/proven/"
"""Store keys under which a proof is recorded, by network."""


class ClusterStoreBackend(OverlayDriverBackend):
    noun, scope = "store", "global"
    unique_names = needs_anchors = True

    gather_details = staticmethod(gather.gather_details)
    gather = staticmethod(gather.gather)
    plan_deploy = staticmethod(deploy.deployment)
    store = staticmethod(store_client)

    @cached_property
    def checks(self) -> Checks:
        from .checks import ClusterStoreChecks

        return ClusterStoreChecks()

    @cached_property
    def status(self) -> Status:
        from .status import ClusterStatus

        return ClusterStatus()

    @cached_property
    def removal(self) -> Removal:
        from .removal import ClusterRemoval

        return ClusterRemoval()

    def assign_roles(self, fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
        if fleet.backend in IMAGES:
            fleet = replace(fleet, store=fleet.store.of_kind(fleet.backend))
        return placement.mark_servers(fleet, hosts)

    def is_member(self, host: HostFacts) -> bool:
        return host.uses_store

    def creates_networks(self, host: HostFacts) -> bool:
        return bool(host.advertised)

    def images(self, fleet: Fleet) -> tuple[str, ...]:
        return (fleet.store.image,)

    def refuse_version(self, version: str) -> list[Refused]:
        if version_of(version) < FIRST_WITHOUT_A_STORE:
            return []
        what = f"Docker {version} has no cluster store, and would not start with the flags for it"
        return [Refused(what, hint="`fab runbook.leave-cluster-store` moves the fleet to a swarm first")]

    def hides_networks(self, facts: FleetFacts) -> bool:
        return not facts.led_store and any(host.uses_store for host in facts.hosts.values())

    def plan_new_ca(self, session: Session, facts: FleetFacts) -> None:
        from .rotation import refuse_part

        if session.fleet.tunnel and session.fleet.store.in_etcd:
            session.progress("", "`fab rotate-tunnel-keys` replaces the keys of the tunnel alone")
        refuse_without_consul(session.fleet)
        refuse_part(facts)
        session.remember(replace(facts, next_ca=certificates.new_ca(certificates.now())))

    def gossip_to_join(self, facts: FleetFacts) -> dict[str, str]:
        return {name: own.address for name, own in known_addresses(facts).items()}

    def write_proof(self, session: Session, value: bytes) -> None:
        # We write nothing of our own into a store that somebody else runs.
        if session.found.store_at and not session.fleet.store.external:
            store_client(session).put(PROVEN + session.fleet.network.name, value)

    def has_proof(self, session: Session, facts: FleetFacts, value: bytes) -> bool:
        if not facts.led_store:
            return False
        return store_client(session).get(PROVEN + session.fleet.network.name) == value


BACKEND = ClusterStoreBackend()
