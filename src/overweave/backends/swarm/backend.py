"""The engines' own Swarm mode."""

from __future__ import annotations

from functools import cached_property
from ipaddress import IPv4Network
from typing import TYPE_CHECKING

from overweave.core.model import VXLAN_PORT, Batch
from overweave.core.names import SWARM_NAMES, fits_swarm
from overweave.overlay.driver.backend import OverlayDriverBackend
from overweave.overlay.free_subnets import swarm_pool
from overweave.overlay.proof.again import SWARM_SETTLE_SECONDS
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan

from . import deploy, endpoints, gather, managers, nodes, staying
from .preflight import swarm_nodes

if TYPE_CHECKING:
    from overweave.overlay.backend_checks import Checks
    from overweave.overlay.backend_removal import Removal
    from overweave.overlay.interface.status import Status


class SwarmBackend(OverlayDriverBackend):
    noun = scope = "swarm"
    attachable = keeps_addresses = ipv6 = True
    convergence_seconds = SWARM_SETTLE_SECONDS
    instead_of_store = "`fab status` shows its managers; each of them has the swarm's state"

    assign_roles = staticmethod(managers.mark_managers)
    roles_after = staticmethod(deploy.managed)
    gather = staticmethod(gather.gather)
    control_addresses = staticmethod(endpoints.control_addresses)
    routers = staticmethod(endpoints.routers)
    drained = staticmethod(nodes.drained)
    refuse_containers = staticmethod(swarm_nodes.refused)
    network_users = staticmethod(staying.by_swarm)

    @cached_property
    def checks(self) -> Checks:
        from .checks import SwarmChecks

        return SwarmChecks()

    @cached_property
    def status(self) -> Status:
        from .status import SwarmStatus

        return SwarmStatus()

    @cached_property
    def removal(self) -> Removal:
        from .removal import SwarmRemoval

        return SwarmRemoval()

    def is_member(self, host: HostFacts) -> bool:
        return host.member.active

    def creates_networks(self, host: HostFacts) -> bool:
        return host.member.active and host.member.manager

    def vxlan_port(self, facts: FleetFacts) -> int:
        """Only managers know the port of their swarm. A new swarm gets the inventory's."""
        members = (host.member for host in facts.hosts.values())
        port = next((member.port or VXLAN_PORT for member in members if member.cluster or member.port), 0)
        return port or facts.fleet.swarm.port

    def reserved_subnets(self, facts: FleetFacts) -> list[IPv4Network]:
        return [IPv4Network(pool)] if (pool := swarm_pool(facts)) else []

    def name_rule(self, network: str) -> str:
        return "" if fits_swarm(network) else SWARM_NAMES

    def missing_network_hint(self, facts: FleetFacts) -> str:
        return "" if facts.swarm else "name a manager with -H, too: a worker lists only networks that it uses"

    def plan_deploy(self, facts: FleetFacts, batch: Batch) -> Plan:
        return deploy.deployment(facts)

    def plan_new_ca(self, session: Session, facts: FleetFacts) -> Plan:
        from overweave.overlay.proof.place import refuse_without_network

        from .rotate import certificates

        # Begin nothing that could not be proven afterwards.
        refuse_without_network(session, facts)
        return certificates(facts)


BACKEND = SwarmBackend()
