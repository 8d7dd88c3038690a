"""The interface of a backend. Shared code gets the fleet's backend from `lookup.backend_of`.

An optional method does nothing by default. `BaseBackend` and `OverlayDriverBackend` have the defaults that do
some work.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import field
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Any

from overweave.core.declared_networks import WantedNetwork
from overweave.core.errors import Refused
from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.core.model import Batch, Fleet
from overweave.core.store_protocols import KeyValue
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan, Step

from .control_plane import ControlPlane, Membership

if TYPE_CHECKING:
    from overweave.fleet.session import Session

    from .advertise import Advertise
    from .checks import Checks
    from .data_path import DataPath
    from .removal import Removal
    from .traits import Traits


@frozen
class PerHostNetworks:
    """How a backend builds further networks out of one Docker network on each host.

    - ``specs``: the body of ``POST /networks/create``, by the names of the network and the host.
    - ``steps``: what has to happen after old networks are removed, and before new ones are created.
    """

    specs: Mapping[tuple[str, str], Mapping[str, Any]] = field(default_factory=dict)
    steps: tuple[Step, ...] = ()
    refused: tuple[Refused, ...] = ()


class Backend(ABC):
    """The interface for one way to build the container network: with Swarm mode, with a cluster store, or
    routed."""

    traits: Traits

    @property
    @abstractmethod
    def data_path(self) -> DataPath:
        """The object that describes how this backend's networks carry packets between hosts."""

    # The parts that most runs don't need, and so don't import.

    @property
    @abstractmethod
    def checks(self) -> Checks:
        """The backend's additions to preflight and doctor."""

    @property
    @abstractmethod
    def removal(self) -> Removal:
        """The backend's planner for removing single hosts and for tearing down the network."""

    # Facts

    def assign_roles(self, fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
        """Return the fleet with its managers or store servers marked, and with the settings that carry over
        from the hosts' current state."""
        return fleet

    def roles_after(self, fleet: Fleet, plan: Plan) -> Fleet:
        """Return the fleet with the control plane roles, such as manager, that its hosts have once ``plan``
        is applied."""
        return fleet

    def gather(self, session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
        """Gather the control plane's facts, and return them together with the hosts' facts."""
        return FleetFacts(session.fleet, hosts)

    def gather_details(self, session: Session, facts: FleetFacts) -> FleetFacts:
        """Add the facts that only the backend's preflight checks need."""
        return facts

    # Topology. Pure.

    @abstractmethod
    def is_member(self, host: HostFacts) -> bool:
        """Return whether a host's running engine is part of the overlay."""

    def describe(self, facts: FleetFacts) -> ControlPlane:
        """Return the state of the control plane. The default knows only which engines are members."""
        names = facts.fleet.names
        members = {name for name in names if self.is_member(facts.hosts[name])}
        outside = Membership(False, 0, down="the engine is not part of the overlay")
        return ControlPlane(
            {name: Membership(True, len(members) - 1) if name in members else outside for name in names},
            f"{len(members)} of {len(names)} engines take part",
            knows_all_members=bool(facts.led_swarm),
        )

    def list_hosts_showing(self, facts: FleetFacts, network: str) -> set[str]:
        """Return the hosts on which `docker network ls` is expected to show this network."""
        return set(facts.fleet.names)

    def creates_networks(self, host: HostFacts) -> bool:
        """Whether a host's engine can create and remove networks that span the hosts."""
        return self.is_member(host)

    def list_further_networks(self, facts: FleetFacts) -> Sequence[NetworkFact]:
        """Return the networks that exist according to the control plane. The caller picks Overweave's.

        Any other engine may remember networks that were removed while it was away, so it counts only if no
        engine of the control plane answers.
        """
        hosts = [facts.hosts[name] for name in facts.fleet.names]
        creators = [host for host in hosts if host.running and self.creates_networks(host)]
        return [network for host in creators or hosts for network in host.networks]

    @abstractmethod
    def network_differences(self, facts: FleetFacts, existing: NetworkFact) -> list[str]:
        """Describe how a network differs from the wanted one. The list is empty if they match."""

    def images(self, fleet: Fleet) -> tuple[str, ...]:
        """Return the images that deployments bring to hosts, besides the probe image."""
        return ()

    @abstractmethod
    def vxlan_port(self, facts: FleetFacts) -> int:
        """Return the network's UDP port for VXLAN, or 0 if it needs none."""

    def list_guarded_ports(self, facts: FleetFacts) -> tuple[Port, ...]:
        """Return the ports that must accept packets only from the members, unless the data path sees to that
        itself. Those by which a machine joins with its credentials stay open."""
        return ()

    @abstractmethod
    def control_addresses(self, facts: FleetFacts) -> dict[str, Advertise]:
        """Return each host's address for the control plane."""

    def routers(self, facts: FleetFacts, *, control: bool = False) -> dict[str, str]:
        """Return the NAT router's address for each host that its peers reach through one. With ``control``,
        do so for control plane traffic instead of data traffic."""
        return {}

    def drained(self, facts: FleetFacts) -> dict[str, str]:
        """Return the hosts that take no containers and have no part in the overlay, each with a one-word
        reason."""
        return {}

    def reserved_subnets(self, facts: FleetFacts) -> list[IPv4Network]:
        """Return the ranges that the backend allocates subnets from, and that no bridge may use."""
        return []

    # Refusals. Pure.

    def refuse_containers(self, facts: FleetFacts, hosts: Collection[str]) -> list[Refused]:
        """Return a refusal for each of these hosts where no container can start on the overlay."""
        return []

    def name_rule(self, network: str) -> str:
        """Return the naming rule that this network name breaks, or "" if the name is valid."""
        return ""

    def check_further_network(self, facts: FleetFacts, network: WantedNetwork) -> list[Finding]:
        """Return an error for each setting that this backend can't give a further network across its
        hosts."""
        return []

    def network_users(self, facts: FleetFacts, network: str) -> list[Refused]:
        """Return a refusal for everything that keeps a network in use, other than the hosts' containers."""
        return []

    # Changes

    @abstractmethod
    def plan_deploy(self, facts: FleetFacts, batch: Batch) -> Plan:
        """Plan the steps that a complete deployment still needs, without contacting the hosts. The plan is
        empty if nothing is missing. ``batch`` limits how many Docker engines restart at once."""

    def complete_plan(self, session: Session, facts: FleetFacts, plan: Plan) -> Plan:
        """Return a deployment's plan with the details that need further queries to the hosts, such as which
        connections it would cut."""
        return plan

    def plan_per_host_networks(
        self, facts: FleetFacts, networks: Sequence[WantedNetwork], *, ahead: bool
    ) -> PerHostNetworks | None:
        """Plan for the fleet to have exactly these further networks across its hosts. Return None if they are
        overlays, which one engine creates for all.

        With ``ahead``, assume that a deployment has run, and plan no steps.
        """
        return None

    def plan_new_ca(self, session: Session, facts: FleetFacts) -> Plan | None:
        """Plan to replace the CA and all certificates. Return None if the session's next deployment does
        that."""
        raise Refused(
            f"this {self.traits.noun} has no certificates to replace", hint="there is nothing to do"
        )

    def store(self, session: Session, at: str = "") -> KeyValue | None:
        """Return the key-value store that the backend's steps write to, or None if it has none. It is reached
        through the host ``at``, or through any host."""
        return None

    @abstractmethod
    def write_proofs(self, session: Session, records: Mapping[str, bytes]) -> None:
        """Store the outcome of each network's last proof, by the network's name. An empty one is removed."""

    @abstractmethod
    def read_proofs(self, session: Session, facts: FleetFacts) -> Mapping[str, bytes]:
        """Return what `write_proofs` has stored."""
