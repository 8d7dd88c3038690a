"""The engines' own Swarm mode."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from ipaddress import IPv4Network
from typing import TYPE_CHECKING

from overweave.core.findings import Severity
from overweave.core.model import VXLAN_PORT, Batch
from overweave.core.names import SWARM_NAME_RULE, is_valid_swarm_name
from overweave.fleet.interface.traits import Traits, Words
from overweave.fleet.session import Session
from overweave.network.driver.backend import OverlayDriverBackend
from overweave.network.underlay.free_subnets import choose_free_swarm_pool
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan

from . import deploy, endpoints, gather, managers, nodes, status, user_contents
from .preflight import swarm_nodes

if TYPE_CHECKING:
    from overweave.fleet.interface.checks import Checks
    from overweave.fleet.interface.removal import Removal

SWARM_SETTLE_SECONDS = 75.0
"""Engines of a swarm whose gossip has split look for each other once a minute, and try for 10 s (moby,
`rejoinClusterBootStrap`). Until then, they don't know each other's names. Seen after a lost quorum."""


class SwarmBackend(OverlayDriverBackend):
    """The backend that builds the network as an attachable overlay in Docker's Swarm mode."""

    traits = Traits(
        scope="swarm",
        noun="swarm",
        attachable=True,
        keeps_addresses=True,
        ipv6=True,
        encrypts_networks=True,
        skips_unreachable=True,
        convergence_seconds=SWARM_SETTLE_SECONDS,
        instead_of_store="`overweave status` shows its managers; each of them has the swarm's state",
        same_host_name=(Severity.NOTE, "`docker node` knows them by their ids alone"),
        not_joined="is in no swarm",
        words=Words("swarm", "manager of the swarm", "is a manager"),
        data={"in_swarm": True},
    )

    assign_roles = staticmethod(managers.mark_managers)
    roles_after = staticmethod(managers.mark_new_managers)
    gather = staticmethod(gather.gather_swarm_facts)
    describe = staticmethod(status.describe_control_plane)
    list_hosts_showing = staticmethod(status.list_hosts_showing)
    control_addresses = staticmethod(endpoints.choose_control_addresses)
    routers = staticmethod(endpoints.find_nat_addresses)
    drained = staticmethod(nodes.find_drained_hosts)
    refuse_containers = staticmethod(swarm_nodes.check_containers_can_start)
    network_users = staticmethod(user_contents.check_network_unused)

    @cached_property
    def checks(self) -> Checks:
        """The checks that this backend adds to `overweave preflight` and `overweave doctor`."""
        from .checks import SwarmChecks

        return SwarmChecks()

    @cached_property
    def removal(self) -> Removal:
        """The object that plans the removal of hosts or of the whole swarm overlay."""
        from .removal import SwarmRemoval

        return SwarmRemoval()

    def is_member(self, host: HostFacts) -> bool:
        return host.member.active

    def creates_networks(self, host: HostFacts) -> bool:
        """Return whether the host can create swarm-wide networks, which only an active manager can."""
        return host.member.active and host.member.manager

    def list_further_networks(self, facts: FleetFacts) -> Sequence[NetworkFact]:
        """Return the networks as the swarm's leader has them, or else as the engines remember them."""
        return managers.list_swarm_networks(facts) or super().list_further_networks(facts)

    def vxlan_port(self, facts: FleetFacts) -> int:
        """Return the swarm's UDP port for VXLAN.

        Only managers know the port of their swarm. A new swarm gets the inventory's.
        """
        members = (host.member for host in facts.hosts.values())
        port = next((member.port or VXLAN_PORT for member in members if member.cluster or member.port), 0)
        return port or facts.fleet.swarm.port

    def reserved_subnets(self, facts: FleetFacts) -> list[IPv4Network]:
        """Return the default address pool chosen for a new swarm, if any, which other subnets must avoid."""
        return [IPv4Network(pool)] if (pool := choose_free_swarm_pool(facts)) else []

    def name_rule(self, network: str) -> str:
        """Return the naming rule that this network name breaks, or "" if a swarm accepts it."""
        return "" if is_valid_swarm_name(network) else SWARM_NAME_RULE

    def plan_deploy(self, facts: FleetFacts, batch: Batch) -> Plan:
        return deploy.plan_deployment(facts)

    def plan_new_ca(self, session: Session, facts: FleetFacts) -> Plan:
        """Plan the rotation of the swarm's root CA. Refuses if there is no overlay on which to test
        connectivity afterwards."""
        from overweave.checks.proof.proof_target import refuse_without_network

        from .rotate import plan_ca_rotation

        # Begin nothing that could not be proven afterwards.
        refuse_without_network(session, facts)
        return plan_ca_rotation(facts)


BACKEND = SwarmBackend()
