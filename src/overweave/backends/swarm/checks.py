"""What a swarm adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from overweave.agent.model.docker_insides import FIRST_VNI
from overweave.core.model import ENCRYPTED
from overweave.fleet.interface.checks import FIRST, Added, Checks, Needs, Vnis
from overweave.remote.facts.between.report import Port

if TYPE_CHECKING:
    from overweave.checks.doctor.checks import Check as DoctorCheck
    from overweave.checks.preflight.checks import Check
    from overweave.fleet.fault import Fault
    from overweave.fleet.interface.ports import RequiredPort
    from overweave.fleet.session import Session
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.live import Live
    from overweave.remote.steps import Plan, Step

from .endpoints import find_manager_ports


class SwarmChecks(Checks):
    """The checks and repairs that Swarm mode adds to `overweave preflight`, `overweave doctor` and `overweave
    repair`."""

    def preflight(self) -> Added[Check]:
        """Return the checks that a swarm adds to preflight."""
        from overweave.checks.preflight import path_quality, subnet_overlaps

        from .preflight import swarm, swarm_nodes

        return {
            FIRST: (
                swarm.check_engine_support,
                swarm.check_settings_supported,
                swarm.check_membership,
                swarm.check_network_name,
                swarm.check_stack_names,
                swarm_nodes.check_node_addresses,
                swarm_nodes.check_availability,
                path_quality.check_mtu_fits_ipv6,
            ),
            subnet_overlaps.check_gateway_bridge_subnet: (swarm.check_address_pools,),
        }

    def doctor(self) -> Added[DoctorCheck]:
        """Return the checks that a swarm adds to doctor."""
        from .doctor import fence, networks, swarm

        return {
            FIRST: (
                swarm.check_locked_managers,
                swarm.check_managers,
                swarm.check_stray_hosts,
                swarm.check_nodes,
                swarm.check_node_availability,
                networks.check_ingress,
                swarm.check_node_certificates,
                swarm.check_network_gossip,
                fence.check_fences,
                networks.check_address_usage,
                networks.check_addresses_assigned,
                networks.check_attachments,
            )
        }

    def preflight_in_doctor(self) -> Sequence[Check]:
        """Return the preflight checks that doctor runs as well."""
        from overweave.checks.preflight import path_quality, subnet_overlaps

        from .preflight import swarm, swarm_nodes

        return (
            swarm.check_engine_support,
            swarm.check_settings_supported,
            swarm_nodes.check_node_addresses,
            path_quality.check_mtu_fits_ipv6,
            subnet_overlaps.check_overlay_overlaps,
        )

    def list_needs(self, facts: FleetFacts) -> Needs:
        fleet, ports = facts.fleet, find_manager_ports(facts)
        return Needs(
            ports=[_make_manager_port_need(port) for port in sorted({*ports.values()})],
            ports_of_servers={name: (_make_manager_port_need(ports[name]),) for name in fleet.managers},
            needs_boot_unit={name for name, host in facts.hosts.items() if host.before},
            vnis=_predict_vnis(facts),
            conditions=frozenset({"swarm", ENCRYPTED} if ENCRYPTED in fleet.network.options else {"swarm"}),
        )

    def with_records(self, session: Session, live: Live) -> Live:
        """Return the live state with the swarm's networks, endpoints and gossip peers added."""
        from .doctor import networks

        return networks.gather_swarm_records(session, live)

    def first_repair(
        self, session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Sequence[Step]
    ) -> Plan:
        """Plan the rejoining of a host that has dropped out of the swarm.

        This precedes other repairs, because until then all else on the host looks broken. ``done`` has the
        repair steps that have already run.
        """
        from .doctor.bring_back import plan_stray_rejoin

        return plan_stray_rejoin(session, facts, faults, done)


def _make_manager_port_need(port: int) -> RequiredPort:
    """Describe a swarm manager's TCP port as a port that must be open."""
    from overweave.fleet.interface.ports import RequiredPort
    from overweave.network.driver.data_path import ENGINE_PROCESS_NAMES

    return RequiredPort(
        Port("tcp", port), ENGINE_PROCESS_NAMES, "no node joins a swarm without it (swarmkit#1434)"
    )


def _predict_vnis(facts: FleetFacts) -> Vnis:
    """Return the VNIs that the swarm uses and, for a new swarm, advice on a free VXLAN port."""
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
