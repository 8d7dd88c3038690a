"""What a swarm adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from overweave.core.findings import Severity
from overweave.core.model import ENCRYPTED
from overweave.overlay.backend_checks import FIRST, Added, Checks, Vnis
from overweave.remote.facts.between.report import Port

if TYPE_CHECKING:
    from overweave.core.model import Fleet
    from overweave.overlay.doctor.checks import Check as DoctorCheck
    from overweave.overlay.doctor.fault import Fault
    from overweave.overlay.preflight.checks import Check
    from overweave.overlay.preflight.needed_ports import Need
    from overweave.overlay.session import Session
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.host import HostFacts
    from overweave.remote.facts.live import Live
    from overweave.remote.steps import Plan, Step

from .endpoints import manager_ports

FIRST_VNI = 4096


class SwarmChecks(Checks):
    same_host_name = (Severity.NOTE, "`docker node` knows them by their ids alone")
    not_joined = "is in no swarm"

    def preflight(self) -> Added[Check]:
        from overweave.overlay.preflight import covered, path_quality

        from .preflight import swarm, swarm_nodes

        return {
            FIRST: (
                swarm.engine_support,
                swarm.new_settings,
                swarm.membership,
                swarm.network_name,
                swarm_nodes.known_by,
                swarm_nodes.availability,
                path_quality.room_for_ipv6,
            ),
            covered.gateway_bridges: (swarm.pools,),
        }

    def doctor(self) -> Added[DoctorCheck]:
        from .doctor import networks, swarm

        return {
            FIRST: (
                swarm.locked,
                swarm.managers,
                swarm.strayed,
                swarm.nodes,
                swarm.closed,
                networks.ingress,
                swarm.certificates,
                swarm.gossip,
                networks.addresses,
            )
        }

    def preflight_in_doctor(self) -> Sequence[Check]:
        from overweave.overlay.preflight import covered, path_quality

        from .preflight import swarm, swarm_nodes

        return (
            swarm.engine_support,
            swarm.new_settings,
            swarm_nodes.known_by,
            path_quality.room_for_ipv6,
            covered.by_overlays,
        )

    def ports(self, facts: FleetFacts) -> Sequence[Need]:
        return [_of_manager(port) for port in sorted({*manager_ports(facts).values()})]

    def ports_of_servers(self, facts: FleetFacts) -> Mapping[str, Sequence[Need]]:
        """Each manager may have a port of its own."""
        ports = manager_ports(facts)
        return {name: (_of_manager(ports[name]),) for name in facts.fleet.managers}

    def vnis(self, facts: FleetFacts) -> Vnis:
        if any(host.member.there for host in facts.hosts.values()):
            # A swarm keeps its port.
            return Vnis(FIRST_VNI)
        used = {device.port for machine in facts.machines.values() for device in machine.vxlans}
        free = next(port for port in range(4790, 49152) if port not in used)
        return Vnis(
            FIRST_VNI,
            {FIRST_VNI: "ingress", FIRST_VNI + 1: facts.fleet.network.name},
            f"give the swarm another port: `swarm: {{port: {free}}}` in the inventory",
        )

    def conditions(self, fleet: Fleet) -> frozenset[str]:
        return frozenset({"swarm", ENCRYPTED} if ENCRYPTED in fleet.network.options else {"swarm"})

    def unnamed_engines(self, facts: FleetFacts) -> Sequence[str]:
        own = {facts.node_id(name) for name in facts.fleet.names}
        return sorted(node.name or node.id for node in facts.nodes.values() if node.id not in own)

    def needs_boot_unit(self, host: HostFacts) -> bool:
        return bool(host.before)

    def with_records(self, session: Session, live: Live) -> Live:
        from .doctor import networks

        return networks.with_records(session, live)

    def first_repair(
        self, session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Sequence[Step]
    ) -> Plan:
        """Hosts return to their swarm first: until then, all else on them looks broken."""
        from .doctor.bring_back import plan_return

        return plan_return(session, facts, faults, done)


def _of_manager(port: int) -> Need:
    from overweave.overlay.preflight.needed_ports import ENGINE, Need

    return Need(Port("tcp", port), ENGINE, "no node joins a swarm without it (swarmkit#1434)")
