"""The facts of all hosts together, and those from their control plane."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import KW_ONLY, field, replace
from functools import cached_property
from typing import TYPE_CHECKING

from overweave.agent.model.addresses import Book, merge_books
from overweave.agent.model.placement import Placement
from overweave.agent.model.record_format import make_empty_record
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.remote.facts.swarm.nodes import REACHABLE, Node, SwarmFacts

from .base.parts import FactsWithParts
from .docker.engine import Engine
from .installed.projects import merge_placements

if TYPE_CHECKING:
    # Each session has facts, but many gather none.
    from overweave.remote.facts.between.path_mtu import Bottleneck
    from overweave.remote.facts.between.paths import PairFacts
    from overweave.remote.gossip.islands import GossipView
    from overweave.remote.packages import DockerOffer

    from .host import HostFacts
    from .machine import Machine


@frozen
class TunnelSurvey:
    """The result of checking whether the hosts can set up a planned WireGuard tunnel.

    - ``reached``: for each pair of hosts, the HOST:PORT at which the first reached the second's tunnel port.
    - ``unmeasured``: for each host that did not take part in the check, the reason.
    - ``uninstallable``: for each host that can't get the tunnel's packages, the package manager's error.
    - ``unresolved``: the names of WireGuard endpoints that a host can't look up, by host.
    """

    reached: Mapping[tuple[str, str], str]
    unmeasured: Mapping[str, str] = field(default_factory=dict)
    uninstallable: Mapping[str, str] = field(default_factory=dict)
    unresolved: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@frozen
class FleetFacts(FactsWithParts):
    """The observed state of all hosts and their cluster, together with the desired configuration
    (``fleet``).

    - ``views``: by host, the gossip members that its engine sees, if the engine answers.
    - ``swarm``: the swarm as one of its managers sees it; None if no host is a manager.

    These are filled only for preflight, the checks before a deployment:

    - ``machines``: each host's kernel, firewall, disks, clock, DNS and routing.
    - ``pairs``: the measurements of the paths between hosts.
    - ``survey``: how the hosts reach each other, if they are about to get a WireGuard tunnel. ``pairs``
      has no paths then.
    - ``bottleneck``: the underlay path with the smallest MTU, if that is too small for the packets that
      the tunnel or a new overlay would send.
    - ``docker_offers``: the available Docker packages for each host that is to get Docker.
    - ``measured_by_backend``: the findings of `Backend.gather_details`.
    """

    fleet: Fleet
    hosts: Mapping[str, HostFacts]
    _: KW_ONLY
    views: Mapping[str, GossipView] = field(default_factory=dict)
    machines: Mapping[str, Machine] = field(default_factory=dict)
    pairs: PairFacts | None = None
    swarm: SwarmFacts | None = None
    survey: TunnelSurvey | None = None
    bottleneck: Bottleneck | None = None
    docker_offers: Mapping[str, DockerOffer] = field(default_factory=dict)
    measured_by_backend: tuple[Finding, ...] = ()

    def with_fleet(self, fleet: Fleet) -> FleetFacts:
        """Return a copy with the same observed facts, but with ``fleet`` as the desired configuration."""
        return replace(self, fleet=fleet)

    @cached_property
    def engines(self) -> Mapping[str, Engine]:
        """The installed engines by host, whether they run or not."""
        return {name: host.engine for name, host in self.hosts.items() if isinstance(host.engine, Engine)}

    @cached_property
    def placements(self) -> Mapping[str, Placement]:
        """Where the services and the data of each project are that `up` has started."""
        found = {name: host.projects.records for name, host in self.hosts.items()}
        placements = {
            project: merge_placements(
                {name: own.get(project) or make_empty_record() for name, own in found.items()}
            )
            for project in sorted({project for records in found.values() for project in records})
        }
        return {project: placement for project, placement in placements.items() if placement["serial"]}

    @cached_property
    def books(self) -> Mapping[str, Book]:
        """The addresses that belong to each project's services."""
        copies = [host.projects.books for host in self.hosts.values()]
        names = sorted({name for own in copies for name in own})
        return {name: merge_books(own.get(name, {}) for own in copies) for name in names}

    @property
    def ipv4_addresses(self) -> set[str]:
        """The IPv4 addresses of all interfaces of all hosts."""
        return {address for host in self.hosts.values() for address in host.ipv4_addresses}

    def host_at(self, address: str) -> str:
        """Return the name of the host that has an address; empty if none does."""
        return next(
            (name for name, host in self.hosts.items() if host.interfaces.find_by_address(address)), ""
        )

    @property
    def led_swarm(self) -> SwarmFacts | None:
        """The swarm's state if its managers have an elected leader, else None."""
        return self.swarm if self.swarm and self.swarm.leader else None

    @property
    def nodes(self) -> Mapping[str, Node]:
        """The swarm's nodes by id; none if no manager answers."""
        return self.swarm.nodes if self.swarm else {}

    def node_id(self, name: str) -> str:
        """Return the ID of a host's swarm node; empty if it has none.

        If the engine is down or a locked manager, the ID comes from its certificate.
        """
        host = self.hosts[name]
        if host.member.node or (host.running and not host.member.there):
            return host.member.node
        return host.node_certificate.node if host.node_certificate else ""

    def node(self, name: str) -> Node | None:
        """Return a host's swarm node as the managers see it; None if they know none, or were not asked."""
        return self.nodes.get(self.node_id(name))

    def manager(self, names: Iterable[str], *, besides: str = "") -> str:
        """Return the first of these hosts, except ``besides``, that is a reachable swarm manager; empty if
        there is none."""
        nodes = ((name, self.nodes.get(self.hosts[name].member.node)) for name in names if name != besides)
        return next((name for name, node in nodes if node and node.manager == REACHABLE), "")
