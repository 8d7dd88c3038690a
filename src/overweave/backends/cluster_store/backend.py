"""A cluster store in Consul or etcd, for engines up to Docker 20.10."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

from overweave.core.model import DEFAULT_STORE_IMAGES, Fleet
from overweave.fleet.interface.traits import Traits, Words
from overweave.fleet.session import Session
from overweave.network.driver.backend import OverlayDriverBackend
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from . import certificates, deploy, gather, placement, status
from .connection import make_store_client, refuse_without_consul
from .facts.cluster import ClusterFacts

if TYPE_CHECKING:
    from overweave.fleet.interface.checks import Checks
    from overweave.fleet.interface.removal import Removal


PROOF_KEY_PREFIX = "overweave/proven/"
"""Store keys under which a proof is recorded, by network."""


class ClusterStoreBackend(OverlayDriverBackend):
    """The backend for Docker overlays whose state is in Consul or etcd, for engines up to 20.10."""

    traits = Traits(
        scope="global",
        noun="store",
        unique_names=True,
        needs_anchors=True,
        harm_of_live_restore="if the engine restarts while the store is away, it deletes the records of its "
        "containers' endpoints: they run on, cut off",
        not_joined="has no cluster store",
        engines_register=True,
        words=Words("store", "server of the store", "has the store", "store: "),
    )

    gather_details = staticmethod(gather.gather_details)
    gather = staticmethod(gather.gather_cluster_facts)
    describe = staticmethod(status.describe_control_plane)
    plan_deploy = staticmethod(deploy.plan_store_deployment)
    store = staticmethod(make_store_client)

    @cached_property
    def checks(self) -> Checks:
        """The checks that this backend adds to `preflight` and `doctor`."""
        from .checks import ClusterStoreChecks

        return ClusterStoreChecks()

    @cached_property
    def removal(self) -> Removal:
        """The object that plans the removal of hosts, or of the whole deployment."""
        from .removal import ClusterRemoval

        return ClusterRemoval()

    def assign_roles(self, fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
        """Return the fleet with the kind of its store set, and the store's servers chosen."""
        if fleet.backend in DEFAULT_STORE_IMAGES:
            fleet = replace(fleet, store=fleet.store.with_default_kind(fleet.backend))
        return placement.mark_servers(fleet, hosts)

    def is_member(self, host: HostFacts) -> bool:
        """Return whether the host's Docker engine is set up to use a cluster store."""
        return host.uses_store

    def creates_networks(self, host: HostFacts) -> bool:
        """Return whether this host's engine can create overlays, which needs an advertised address."""
        return bool(host.advertised)

    def list_guarded_ports(self, facts: FleetFacts) -> tuple[Port, ...]:
        """Return the VXLAN port, and those of the engines' gossip, which has no key here."""
        return (*super().list_guarded_ports(facts), *(need.port for need in self.data_path.ports))

    def images(self, fleet: Fleet) -> tuple[str, ...]:
        """Return the images that this backend runs: only the store's."""
        return (fleet.store.image,)

    def plan_new_ca(self, session: Session, facts: FleetFacts) -> None:
        """Create a new CA for the store, and keep it in the session for the next plan. Raises `Refused` if
        the certificates can't be rotated."""
        from .rotation import require_ca_rotatable

        if session.fleet.tunnel and session.fleet.store.is_etcd:
            session.progress("", "`overweave rotate-tunnel-keys` replaces the keys of the tunnel alone")
        refuse_without_consul(session.fleet)
        require_ca_rotatable(facts)
        session.remember(facts.with_part(ClusterFacts, next_ca=certificates.generate_ca(certificates.now())))

    def write_proofs(self, session: Session, records: Mapping[str, bytes]) -> None:
        """Save the records in the store, unless somebody else runs it."""
        if session.found.part(ClusterFacts).store_at and not session.fleet.store.external:
            store = make_store_client(session)
            for network, value in records.items():
                store.put(PROOF_KEY_PREFIX + network, value)

    def read_proofs(self, session: Session, facts: FleetFacts) -> Mapping[str, bytes]:
        """Return the records in the store; none while it has no leader."""
        if not facts.part(ClusterFacts).led_store:
            return {}
        records = make_store_client(session).tree(PROOF_KEY_PREFIX)
        return {key.removeprefix(PROOF_KEY_PREFIX): value for key, value in records.items()}


BACKEND = ClusterStoreBackend()
