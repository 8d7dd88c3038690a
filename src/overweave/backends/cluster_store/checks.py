"""What a cluster store adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from overweave.overlay.backend_checks import Added, Checks, Vnis
from overweave.remote.stores import consul

if TYPE_CHECKING:
    from overweave.core.model import Fleet
    from overweave.overlay.doctor.checks import Check as DoctorCheck
    from overweave.overlay.doctor.places import Places
    from overweave.overlay.preflight.checks import Check
    from overweave.overlay.preflight.needed_ports import Need
    from overweave.overlay.session import Session
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.host import HostFacts
    from overweave.remote.facts.live import Live

FIRST_VNI = 256


class ClusterStoreChecks(Checks):
    harm_of_live_restore = (
        "if the engine restarts while the store is away, it deletes the records of its containers' "
        "endpoints: they run on, cut off"
    )
    not_joined = "has no cluster store"
    engines_register = True

    def preflight(self) -> Added[Check]:
        from overweave.overlay.preflight import covered, exposed, identity, needed_ports, tunnel_move

        from . import lost_records
        from .preflight import engine, external_store, ports, store

        return {
            tunnel_move.split_packets: (engine.store_support, engine.configurations),
            covered.gateway_bridges: (
                store.kinds,
                store.elsewhere,
                store.forwarding,
                external_store.ours,
                external_store.reached,
                lost_records.records,
            ),
            identity.host_names: (store.place, store.programs),
            exposed.ports: (store.servers, store.ports),
            needed_ports.taken_ports: (ports.of_another_store,),
        }

    def doctor(self) -> Added[DoctorCheck]:
        from overweave.overlay.doctor import endpoints as shared
        from overweave.overlay.doctor import engines, forwarding, from_preflight, leftovers

        from .doctor import endpoints, gossip, maintenance, records, store

        return {
            engines.running: (store.store, store.parts, store.registered, store.advertised),
            engines.threads: (gossip.whole, gossip.silent, store.forgotten),
            forwarding.entries: (gossip.remembered, endpoints.stale, endpoints.unrecorded),
            shared.gateways: (endpoints.unheld,),
            leftovers.namespaces: (
                records.addresses,
                records.values,
                records.unreadable,
                endpoints.unseen,
            ),
            from_preflight.preflight_findings: (maintenance.scheduled, maintenance.ending),
        }

    def preflight_in_doctor(self) -> Sequence[Check]:

        from .preflight import engine

        return (engine.configurations,)

    def ports(self, facts: FleetFacts) -> Sequence[Need]:
        from .preflight import ports

        return ports.needed(facts)

    def ports_of_servers(self, facts: FleetFacts) -> Mapping[str, Sequence[Need]]:
        return dict.fromkeys(facts.fleet.servers, self.ports(facts))

    def logs_pings(self, host: HostFacts) -> bool:
        """An agent does so if its gossip is encrypted."""
        return consul.SECRETS in host.credentials.files

    def vnis(self, facts: FleetFacts) -> Vnis:
        if facts.store:
            # Engines don't show the VNIs that a store has assigned.
            return Vnis()
        return Vnis(FIRST_VNI, {} if facts.fleet.store.external else {FIRST_VNI: facts.fleet.network.name})

    def conditions(self, fleet: Fleet) -> frozenset[str]:
        return frozenset({"store"})

    def unnamed_engines(self, facts: FleetFacts) -> Sequence[str]:
        own = facts.ipv4_addresses
        return sorted({node.rpartition(":")[0] for node in facts.store.nodes} - own) if facts.store else []

    def can_migrate(self, fleet: Fleet) -> bool:
        return not fleet.store.in_etcd

    def needs_boot_unit(self, host: HostFacts) -> bool:
        return bool(host.drop_in)

    def with_records(self, session: Session, live: Live) -> Live:
        from .doctor import records

        return records.with_records(session, live)

    def reported_entries(self, live: Live, places: Places) -> Mapping[str, set[str]]:
        from .doctor.gossip import outdated

        return {
            host: {word for _, gone in outdated(live, places, host) for word in (gone.address, gone.mac)}
            for host in live.facts.views
        }
