"""What a cluster store adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from overweave.fleet.interface.checks import Added, Checks, Needs, Vnis

from .facts.cluster import ClusterFacts
from .host_facts import StoreHost
from .stores import consul

if TYPE_CHECKING:
    from overweave.checks.doctor.checks import Check as DoctorCheck
    from overweave.checks.preflight.checks import Check
    from overweave.core.model import Fleet
    from overweave.fleet.places import Places
    from overweave.fleet.session import Session
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.live import Live
    from overweave.remote.steps import Plan

FIRST_VNI = 256


class ClusterStoreChecks(Checks):
    """The checks and facts that a Consul or etcd store adds to `preflight` and `doctor`."""

    def preflight(self) -> Added[Check]:
        """Return this backend's preflight checks, keyed by the shared check that they follow."""
        from overweave.checks.preflight import exposed, identity, needed_ports, subnet_overlaps, tunnel_move

        from . import lost_records
        from .preflight import engine, external_store, ports, store

        return {
            tunnel_move.check_tunnel_fragmentation: (engine.check_store_support, engine.check_engine_configs),
            subnet_overlaps.check_gateway_bridge_subnet: (
                store.check_store_kind,
                store.check_servers_in_fleet,
                store.check_ssh_forwarding,
                external_store.check_no_managed_store,
                external_store.check_reachable,
                lost_records.check_lost_records,
            ),
            identity.check_unique_host_names: (store.check_store_placement, store.check_consul_binaries),
            exposed.check_exposed_ports: (store.check_server_count, store.check_port_collisions),
            needed_ports.check_required_ports_free: (ports.check_foreign_store,),
        }

    def doctor(self) -> Added[DoctorCheck]:
        """Return this backend's doctor checks, keyed by the shared check that they follow."""
        from overweave.checks.doctor import endpoints as shared
        from overweave.checks.doctor import engines, forwarding, from_preflight, leftovers

        from .doctor import endpoints, gossip, maintenance, records, store

        return {
            engines.check_engines_running: (
                store.check_store_leader,
                store.check_store_agents_running,
                store.check_engine_registrations,
                store.check_advertised_addresses,
            ),
            engines.check_stuck_threads: (
                gossip.check_gossip_partitions,
                gossip.check_gossip_answers,
                store.check_lost_network_records,
            ),
            forwarding.check_forwarding_entries: (
                gossip.check_outdated_peer_entries,
                endpoints.check_stale_endpoints,
                endpoints.check_unrecorded_endpoints,
            ),
            shared.check_gateway_conflicts: (endpoints.check_address_reservations,),
            leftovers.check_leftover_namespaces: (
                records.check_pool_usage,
                records.check_value_sizes,
                records.check_unreadable_values,
                endpoints.report_unchecked_endpoints,
            ),
            from_preflight.run_preflight_checks: (
                maintenance.check_scheduled_backups,
                maintenance.check_certificate_expiry,
            ),
        }

    def preflight_in_doctor(self) -> Sequence[Check]:
        """Return this backend's preflight checks that doctor also runs."""

        from .preflight import engine

        return (engine.check_engine_configs,)

    def list_needs(self, facts: FleetFacts) -> Needs:
        from .preflight.ports import list_store_ports

        ports, hosts = list_store_ports(facts), facts.hosts.values()
        return Needs(
            ports=ports,
            ports_of_servers=dict.fromkeys(facts.fleet.servers, ports),
            # Consul does so if its gossip is encrypted.
            logs_pings={
                host.name for host in hosts if consul.SECRETS in host.part(StoreHost).credentials.files
            },
            needs_boot_unit={host.name for host in hosts if host.drop_in},
            vnis=_predict_vnis(facts),
            conditions=frozenset({"store"}),
        )

    def can_migrate(self, fleet: Fleet) -> bool:
        """Return whether to offer a migration to Swarm mode when an upgraded engine no longer starts with the
        store flags. It is not offered for etcd."""
        return not fleet.store.is_etcd

    def with_records(self, session: Session, live: Live) -> Live:
        """Return the hosts' observed state, extended by the networks, endpoints and address pools that Docker
        keeps in the store."""
        from .doctor import records

        return records.gather_store_records(session, live)

    def reported_entries(self, live: Live, places: Places) -> Mapping[str, set[str]]:
        """Return, by host, the IP and MAC addresses of departed containers that the host's Docker engine
        still remembers.

        This backend's own check reports them, so the checks common to all backends can skip them.
        """
        from .doctor.gossip import find_outdated_peer_entries

        return {
            host: {
                word
                for _, gone in find_outdated_peer_entries(live, places, host)
                for word in (gone.address, gone.mac)
            }
            for host in live.facts.views
        }

    def complete_repair(self, live: Live, plan: Plan) -> Plan:
        from .doctor.repair import add_store_steps

        return add_store_steps(live, plan)


def _predict_vnis(facts: FleetFacts) -> Vnis:
    """Return the VXLAN ids that a newly created store would assign. The result is empty if a store
    already runs, because Docker does not show the ids in use."""
    if facts.part(ClusterFacts).store:
        # Engines don't show the VNIs that a store has assigned.
        return Vnis()
    return Vnis(FIRST_VNI, {} if facts.fleet.store.external else {FIRST_VNI: facts.fleet.network.name})
