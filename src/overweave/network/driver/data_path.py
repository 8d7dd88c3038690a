"""The data path of Docker's overlay driver. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.core.findings import Finding, error
from overweave.core.model import ENCRYPTED, ESP_EXPANSION, ESP_UNIT, MTU_OPTION, VXLAN_OVERHEAD, Fleet
from overweave.fleet.interface.data_path import DataPath, Transport
from overweave.fleet.interface.ports import RequiredPort
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

from .overhead import compute_engine_overhead

ENGINE_PROCESS_NAMES = frozenset({"dockerd", "dockerd-current", "docker"})
GOSSIP_ISSUES = "moby#33416, moby#29979, swarmkit#1434"
GOSSIP = tuple(
    RequiredPort(
        Port(protocol, GOSSIP_PORT),
        ENGINE_PROCESS_NAMES,
        f"engines that don't gossip form islands, whose containers don't reach each other ({GOSSIP_ISSUES})",
        everywhere=True,
    )
    for protocol in ("tcp", "udp")
)


class OverlayDriverDataPath(DataPath):
    """Describes how Docker's overlay driver carries packets: as VXLAN, from one namespace per network. The
    engines learn of containers by gossip."""

    kind = "an overlay"
    ports = GOSSIP
    probe_port = GOSSIP_PORT
    takes_source_from_route = True

    def check_wanted_features(self, fleet: Fleet) -> Iterator[Finding]:
        """Report requested features that the overlay driver lacks: IPv6, direct routes, flannel, BGP and
        policies."""
        fix = "deploy a network with `--backend routed`, which has that"
        if fleet.network.ipv6:
            yield error("network.ipv6", "Docker's overlay driver carries no IPv6 (moby#24379)", fix=fix)
        if fleet.routed.mode == "direct":
            yield error("network.mode", "Docker's overlay driver has no direct routes", fix=fix)
        if fleet.routed.mode == "flannel":
            yield error("network.mode", "Docker's overlay driver does not run on flannel", fix=fix)
        if fleet.bgp and fleet.bgp.routers:
            yield error("bgp.backend", "an overlay has no slices that BGP could announce", fix=fix)
        if fleet.policy:
            matters = "published ports bypass its filters, and new containers would be open at first"
            yield error(
                "policy.backend", "Docker's overlay driver can't enforce a policy", matters=matters, fix=fix
            )

    def explain_blocked_ports(self, blocked: Collection[Port], needs: Sequence[RequiredPort]) -> str:
        """Say what would break if these ports stay blocked: the gossip, or registration in the cluster
        store."""
        if any(need.port in blocked for need in GOSSIP):
            return "engines would not know of each other's containers (moby/swarmkit#1434)"
        return "engines would not register in the store (moby/swarmkit#1434)"

    def owns_network(self, network: NetworkFact) -> bool:
        """Return whether a Docker network uses the overlay driver."""
        return network.driver == "overlay"

    def identify_network(self, network: NetworkFact) -> str:
        """Return the overlay's Docker network ID, which is the same on all hosts."""
        return network.id

    def describe_network(self, network: NetworkFact) -> str:
        """Return the network's name, subnets, scope and short ID as one line for `overweave status`."""
        return f"{network.name} {', '.join(network.subnets)} ({network.scope}, id {network.id[:12]})"

    def compute_container_mtu(self, network: NetworkFact) -> int:
        size = self.compute_underlay_mtu(network) - VXLAN_OVERHEAD
        if ENCRYPTED not in network.options:
            return size
        return (size - ESP_EXPANSION) // ESP_UNIT * ESP_UNIT

    def compute_underlay_mtu(self, network: NetworkFact) -> int:
        """Return the MTU that the network needs between hosts over IPv4: its MTU option, or 1500."""
        return int(network.options.get(MTU_OPTION, 1500))

    def find_ipv6_allowances(self, facts: FleetFacts) -> dict[str, int]:
        """Return what each engine's version allows for IPv6. A swarm's nodes outside the run count too,
        because they share its networks."""
        own = set(map(facts.node_id, facts.hosts))
        versions = {node.name: node.engine for node in facts.nodes.values() if node.id not in own}
        versions |= {name: engine.version for name, engine in facts.engines.items()}
        return {
            name: compute_engine_overhead(version, over_ipv6=True) - VXLAN_OVERHEAD
            for name, version in versions.items()
            if version
        }

    def find_transport(self, hosts: Iterable[HostFacts], network: str) -> Transport:
        """Return the default description of the transport between hosts; for this driver it does not depend
        on ``hosts``."""
        return Transport()

    def carries_network(self, host: HostFacts, network: str) -> bool:
        """Return whether a host has an overlay network of this name."""
        return (found := host.network(network)) is not None and self.owns_network(found)


OVERLAY_DRIVER = OverlayDriverDataPath()
