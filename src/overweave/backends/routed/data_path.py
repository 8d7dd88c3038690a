"""The data path of a routed network. Pure.

Runs with any backend load this module, because a routed network may be on the same hosts. So it imports
nothing else of this folder.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from overweave.agent.model.policy import HOSTS, Policy
from overweave.agent.model.routed_config import DEVICE, FLANNEL, PEER_PORT, VXLAN
from overweave.core.model import MTU_OPTION, OVERHEAD_LABEL, ROUTED, Fleet
from overweave.fleet.interface.data_path import DataPath, Transport
from overweave.fleet.interface.ports import RequiredPort
from overweave.remote.facts.base.parsing import parse_uint
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.net.interfaces import Route
from overweave.remote.steps import Plan

from .facts.routed import RoutedFacts


def find_hosts_named_in_policy(facts: FleetFacts) -> set[str]:
    """Return the hosts that a policy rule singles out by name."""
    agents = {name: facts.hosts[name].part(RoutedFacts) for name in facts.fleet.names}
    rules = next((agent.policy for agent in agents.values() if agent.policy), ())
    named = {name for rule in rules for allow in rule.allow if allow.kind == HOSTS for name in allow.values}
    return {
        name for name, agent in agents.items() if agent.config and agent.config.local_member.name in named
    }


class RoutedDataPath(DataPath):
    """Routes packets between the hosts' bridges. An agent on each host keeps the routes and the policy."""

    kind = ROUTED
    tracer = "overweave.backends.routed.trace:TRACER"
    probe_port = PEER_PORT

    list_hosts_in_policy = staticmethod(find_hosts_named_in_policy)

    def explain_blocked_ports(self, blocked: Collection[Port], needs: Sequence[RequiredPort]) -> str:
        """Return the consequence of the first required port that is blocked; "" if none is."""
        return next((need.matters for need in needs if need.port in blocked), "")

    def owns_route(self, route: Route) -> bool:
        """Return whether the route leads to the host's own slice, or to that of another host."""
        return route.routed

    def owns_network(self, network: NetworkFact) -> bool:
        """Return whether the Docker network is a host's bridge of a routed network."""
        return bool(network.routed)

    def identify_network(self, network: NetworkFact) -> str:
        """Return the network's address range as its identity across hosts, because its Docker id differs on
        each host."""
        return network.routed

    def describe_network(self, network: NetworkFact) -> str:
        return f"{network.name} {network.routed} (routed)"

    def compute_container_mtu(self, network: NetworkFact) -> int:
        return int(network.options.get(MTU_OPTION, 1500))

    def compute_underlay_mtu(self, network: NetworkFact) -> int:
        return self.compute_container_mtu(network) + (parse_uint(network.labels.get(OVERHEAD_LABEL, "")) or 0)

    def find_transport(self, hosts: Iterable[HostFacts], network: str) -> Transport:
        """Describe how packets travel between the hosts (VXLAN or not, device, ranges), from the first
        agent's settings."""
        from overweave.checks.proof import signs

        config = next(filter(None, (host.part(RoutedFacts).config for host in hosts)), None)
        if config is None:
            return Transport()
        if segment := config.find_segment(network):
            return Transport(
                host_device=segment.device,
                has_ipv6=bool(segment.subnet6),
                signs=frozenset({signs.ROUTED, signs.LEARNING}),
            )
        return Transport(
            has_vxlan=config.mode == VXLAN,
            host_device=DEVICE,
            has_ipv6=bool(config.subnet6),
            ranges=config.ranges,
            signs=frozenset({signs.ROUTED}),
        )

    def carries_network(self, host: HostFacts, network: str) -> bool:
        """Return whether the host's agent is set up for the routed network of this name."""
        return host.part(RoutedFacts).belongs_to_network(network)

    def is_installed(self, host: HostFacts) -> bool:
        """Return whether the routed network's agent is installed on the host."""
        return host.part(RoutedFacts).there

    def list_uninstalled_hosts(self, removal: Plan) -> set[str]:
        """Return the hosts from which the ``removal`` plan removes the routed network's agent."""
        from .steps.routed import RemoveRouted

        return {step.host for step in removal.steps if isinstance(step, RemoveRouted)}

    def keeps_address_in_tunnel(self, host: HostFacts) -> bool:
        """Return whether the host keeps using its normal address inside the WireGuard tunnel, as it does with
        VXLAN."""
        return host.part(RoutedFacts).has_vxlan

    def find_subnet_manager(self, fleet: Fleet) -> str:
        """Return "flannel" if flannel assigns the hosts' subnets, else an empty string."""
        return FLANNEL if fleet.routed.mode == FLANNEL else ""

    def enforces_policy(self, host: HostFacts) -> bool:
        """Return whether access policy rules are installed on the host."""
        return bool(host.part(RoutedFacts).policy)

    def find_policy(self, hosts: Iterable[HostFacts], network: str) -> Policy | None:
        """Return the network's access policy as installed on the hosts; None if no host has the network's
        settings."""
        installed = (host.part(RoutedFacts) for host in hosts)
        agents = (agent for agent in installed if agent.config and network in agent.config.networks.values())
        best = max(agents, key=lambda agent: bool(agent.policy), default=None)
        return Policy(best.policy, best.config) if best and best.config else None


DATA_PATH = RoutedDataPath()
