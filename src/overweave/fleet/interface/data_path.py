"""The interface of a data path, which carries packets between the containers of different hosts. Pure.

Networks of different data paths can run on the same hosts, so each group of methods says whom to ask.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Sequence

from overweave.agent.model.policy import Policy
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.net.interfaces import Route
from overweave.remote.steps import Plan

from .ports import RequiredPort


@frozen
class Transport:
    """How one network's packets travel between hosts (VXLAN or not, IPv6 or not), for the connectivity
    test."""

    has_vxlan: bool = True
    host_device: str = ""
    """The vxlan device in the host's own namespace; "" if the network has a namespace for its devices."""
    has_ipv6: bool = False
    ranges: tuple[str, ...] = ()
    """The containers' address ranges, if their packets could leave a host without encapsulation."""
    signs: frozenset[str] = frozenset()
    """Signs that the rules of diagnosis see for every pair of hosts."""


class DataPath(ABC):
    """The interface for one way to carry packets between hosts' containers, such as Docker's overlay driver
    or routed bridges. Shared code asks it about ports, MTUs and policies."""

    kind: str
    """Tells data paths apart, and continues "the network is …" in messages."""
    tracer = ""
    """The place of its `Tracer`, as ``module:name``; "" if `trace` follows its networks without one."""

    # The wanted network: ask `backend_of(fleet).data_path`.

    ports: tuple[RequiredPort, ...] = ()
    """The ports that it needs under any backend, besides that of VXLAN."""
    probe_port: int
    """A port that firewalls leave open between the hosts, at which `check` probes the underlay."""
    takes_source_from_route = False
    """The route to a peer chooses the source address of its frames."""

    def check_wanted_features(self, fleet: Fleet) -> Iterable[Finding]:
        """Report each feature that the fleet wants and this data path lacks."""
        return ()

    @abstractmethod
    def explain_blocked_ports(self, blocked: Collection[Port], needs: Sequence[RequiredPort]) -> str:
        """Say what breaks if a firewall blocks these ports, none of which is that of VXLAN."""

    # An existing network: ask `find_data_path(network)`.

    @abstractmethod
    def owns_network(self, network: NetworkFact) -> bool:
        """Tell whether a network that an engine lists uses this data path."""

    @abstractmethod
    def identify_network(self, network: NetworkFact) -> str:
        """Return an identifier that the network has on all of its hosts."""

    @abstractmethod
    def describe_network(self, network: NetworkFact) -> str:
        """Return the network's line in `status`."""

    @abstractmethod
    def compute_container_mtu(self, network: NetworkFact) -> int:
        """Return how many bytes a container can send in one packet if the hosts talk by IPv4."""

    @abstractmethod
    def compute_underlay_mtu(self, network: NetworkFact) -> int:
        """Return the MTU that the network needs between hosts over IPv4."""

    def find_ipv6_allowances(self, facts: FleetFacts) -> dict[str, int]:
        """Return, by host, the bytes that it takes off its containers' MTU by itself if the hosts talk by
        IPv6. A host that is not listed has no say."""
        return {}

    @abstractmethod
    def find_transport(self, hosts: Iterable[HostFacts], network: str) -> Transport:
        """Return how the network's packets travel between these hosts."""

    # Whatever else is on the hosts: ask each of `load_data_paths()`.

    @abstractmethod
    def carries_network(self, host: HostFacts, network: str) -> bool:
        """Return whether a host has a network of this name that uses this data path."""

    def is_installed(self, host: HostFacts) -> bool:
        """Return whether this data path has its own services on a host. They need Python, the images and the
        tunnel."""
        return False

    def list_uninstalled_hosts(self, removal: Plan) -> set[str]:
        """Return the hosts from which the ``removal`` plan uninstalls this data path's services."""
        return set()

    def keeps_address_in_tunnel(self, host: HostFacts) -> bool:
        """Return whether this data path's services keep using the host's underlay address when it has a
        WireGuard tunnel."""
        return False

    def owns_route(self, route: Route) -> bool:
        """Return whether a host forwards packets between containers of this data path by this route."""
        return False

    def find_subnet_manager(self, fleet: Fleet) -> str:
        """Return the name of another program that manages the wanted subnet and its MTU, or ""."""
        return ""

    def enforces_policy(self, host: HostFacts) -> bool:
        """Return whether this data path filters container traffic on a host by a network policy."""
        return False

    def find_policy(self, hosts: Iterable[HostFacts], network: str) -> Policy | None:
        """Return the access policy, perhaps without rules, that these hosts have for a network, or None if
        this data path has none for it."""
        return None

    def list_hosts_in_policy(self, facts: FleetFacts) -> set[str]:
        """Return the hosts that the rules of the network's access policy mention by name."""
        return set()
