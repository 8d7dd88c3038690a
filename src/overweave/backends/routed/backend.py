"""A routed network: no swarm, no store and no quorum."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING

from overweave.agent.model.routed_config import FLANNEL, PEER_PORT
from overweave.core.declared_networks import WantedNetwork
from overweave.core.findings import Severity
from overweave.core.model import Batch
from overweave.fleet.interface.backend import PerHostNetworks
from overweave.fleet.interface.traits import Traits, Words
from overweave.network.base_backend import BaseBackend
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan

from . import deploy, flannel, network, network_list, preflight, segments, status
from .data_path import DATA_PATH
from .facts.routed import RoutedFacts
from .steps.policy import SetPolicy

if TYPE_CHECKING:
    from overweave.fleet.interface.checks import Checks
    from overweave.fleet.interface.removal import Removal
    from overweave.fleet.session import Session


class RoutedBackend(BaseBackend):
    """The backend that gives each host a bridge with its own subnet, and routes between the bridges."""

    traits = Traits(
        scope="local",
        noun="routed network",
        ipv6=True,
        routes_on_hosts=True,
        skips_unreachable=True,
        tells_dead_hosts=True,
        reconnects_containers=True,
        convergence_seconds=10.0,
        instead_of_store="`overweave status` shows its slices; each host has the list of all",
        same_host_name=(Severity.NOTE, "a routed network knows its hosts by their slices"),
        main_network_check="routed.network",
        not_joined="has no slice of the routed network",
        words=Words(noun="slice", label="routed: "),
    )
    data_path = DATA_PATH

    assign_roles = staticmethod(deploy.resolve_routed_settings)
    list_further_networks = staticmethod(network_list.list_segment_networks)
    describe = staticmethod(status.describe_control_plane)
    gather_details = staticmethod(preflight.gather_probe_findings)

    @cached_property
    def checks(self) -> Checks:
        """The checks that this backend adds to `overweave preflight` and `overweave doctor`."""
        from .checks import RoutedChecks

        return RoutedChecks()

    @cached_property
    def removal(self) -> Removal:
        """The object that plans the removal of hosts or of the whole routed network."""
        from .removal import RoutedRemoval

        return RoutedRemoval()

    def gather(self, session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
        """Build the fleet's facts, adding those of BGP if the inventory or a host uses it."""
        fleet, agents = session.fleet, [host.part(RoutedFacts) for host in hosts.values()]
        if (fleet.bgp and fleet.bgp.routers) or any(
            agent.has_bgp_files or (agent.config and agent.config.bgp) for agent in agents
        ):
            from .bgp import gather_bgp_facts

            hosts = gather_bgp_facts(session, hosts)
        return FleetFacts(fleet, hosts)

    def is_member(self, host: HostFacts) -> bool:
        """Return whether the routed network's agent is installed on the host."""
        return host.part(RoutedFacts).there

    def creates_networks(self, host: HostFacts) -> bool:
        """Return False: no host creates a Docker network on behalf of the others."""
        return False

    def vxlan_port(self, facts: FleetFacts) -> int:
        if facts.fleet.routed.mode == FLANNEL:
            return flannel.find_vxlan_port(facts.fleet, facts.hosts, shared=True)
        return facts.fleet.routed.port or deploy.DEFAULT_VXLAN_PORT

    def list_guarded_ports(self, facts: FleetFacts) -> tuple[Port, ...]:
        """Return the agents' port. They guard the VXLAN port themselves, by its VNIs."""
        return (Port("tcp", PEER_PORT),)

    def network_differences(self, facts: FleetFacts, existing: NetworkFact) -> list[str]:
        """Describe how the existing Docker network differs from the wanted settings."""
        return network.list_differences(facts, existing)

    def plan_deploy(self, facts: FleetFacts, batch: Batch) -> Plan:
        return deploy.plan_deployment(facts)

    def plan_per_host_networks(
        self, facts: FleetFacts, networks: Sequence[WantedNetwork], *, ahead: bool
    ) -> PerHostNetworks:
        """Plan the further networks as segments: bridges that VXLAN devices join into one Ethernet."""
        return segments.plan_segments(facts, networks, ahead=ahead)

    def complete_plan(self, session: Session, facts: FleetFacts, plan: Plan) -> Plan:
        """Return the plan with a list of the connections that a new access policy would block."""
        if not any(isinstance(step, SetPolicy) and step.rules for step in plan.steps):
            return plan
        from .cuts import add_cut_connections

        return add_cut_connections(session, facts, plan)


BACKEND = RoutedBackend()
