"""The interface of a backend. Shared code gets the fleet's backend from `lookup.backend_of`.

An optional method does nothing by default. `BaseBackend` and `OverlayDriverBackend` have the defaults that do
some work.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from ipaddress import IPv4Network
from typing import TYPE_CHECKING

from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.core.model import Batch, Fleet
from overweave.core.store_protocols import KeyValue
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan

if TYPE_CHECKING:
    from overweave.overlay.backend_checks import Checks
    from overweave.overlay.session import Session

    from .advertise import Advertise
    from .data_path import DataPath
    from .removal import RemovalInterface
    from .status import Status


class Backend(ABC):
    noun = "cluster"
    """What messages call its control plane."""
    scope: str
    """The scope that engines show for its networks."""
    attachable = False
    """Containers join its networks only if these are created as attachable."""
    unique_names = False
    """A container's name can exist only once on a network."""
    needs_anchors = False
    """An engine is harmed when its last container leaves an overlay: see `anchor`."""
    keeps_addresses = False
    """A host keeps the address with which it joined, whatever the inventory says later."""
    ipv6 = False
    """Hosts may advertise IPv6 addresses."""
    skips_unreachable = False
    """Its deployments take ``--skip-unreachable``."""
    reconnects_containers = False
    """When it replaces its network, it moves the containers to the new one."""
    convergence_seconds: float
    """How long engines may take to learn of each other's containers after a change."""

    instead_of_store = "`fab status` shows its state"
    """The hint for a task that needs a key-value store."""

    @property
    @abstractmethod
    def data_path(self) -> DataPath:
        """Return the data path of the networks that it deploys."""

    # The parts that most runs don't need, and so don't import.

    @property
    @abstractmethod
    def checks(self) -> Checks: ...

    @property
    @abstractmethod
    def status(self) -> Status: ...

    @property
    @abstractmethod
    def removal(self) -> RemovalInterface: ...

    # Facts

    def assign_roles(self, fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
        """The fleet with the hosts marked that run the control plane, and the settings that they keep."""
        return fleet

    def roles_after(self, fleet: Fleet, plan: Plan) -> Fleet:
        """The fleet with the roles that a deployment's plan has given."""
        return fleet

    def gather(self, session: Session, hosts: Mapping[str, HostFacts]) -> FleetFacts:
        """The facts of the hosts, with those of the control plane."""
        return FleetFacts(session.fleet, hosts)

    def gather_details(self, session: Session, facts: FleetFacts) -> FleetFacts:
        """The facts with what only its checks in preflight need."""
        return facts

    # Topology. Pure.

    @abstractmethod
    def is_member(self, host: HostFacts) -> bool:
        """Whether a host's running engine takes part."""

    def creates_networks(self, host: HostFacts) -> bool:
        """Whether a host's engine can create and remove networks that span the hosts."""
        return self.is_member(host)

    @abstractmethod
    def network_differences(self, facts: FleetFacts, existing: NetworkFact) -> list[str]:
        """How a network differs from the wanted one, in words; empty if it doesn't."""

    def images(self, fleet: Fleet) -> tuple[str, ...]:
        """The images that its deployments bring to hosts, besides the probe's."""
        return ()

    @abstractmethod
    def vxlan_port(self, facts: FleetFacts) -> int:
        """0 if the network needs none."""

    @abstractmethod
    def control_addresses(self, facts: FleetFacts) -> dict[str, Advertise]:
        """The address of each host for the control plane."""

    def routers(self, facts: FleetFacts, *, control: bool = False) -> dict[str, str]:
        """Hosts that are known by the address of a router in front of them, with that address."""
        return {}

    def drained(self, facts: FleetFacts) -> dict[str, str]:
        """Hosts that take no containers and have no part in the overlay, each with a word for why."""
        return {}

    def reserved_subnets(self, facts: FleetFacts) -> list[IPv4Network]:
        """Ranges that it takes subnets from, and that no bridge may get."""
        return []

    # Refusals. Pure.

    def refuse_containers(self, facts: FleetFacts, hosts: Collection[str]) -> list[Refused]:
        """For each of these hosts where no container can start on the overlay."""
        return []

    def name_rule(self, network: str) -> str:
        """The rule for the names of its networks, if this one breaks it; else ""."""
        return ""

    def refuse_version(self, version: str) -> list[Refused]:
        """For a version of Docker that engines are to be upgraded to."""
        return []

    def network_users(self, facts: FleetFacts, network: str) -> list[Refused]:
        """For what keeps a network in use besides the containers of the hosts."""
        return []

    def hides_networks(self, facts: FleetFacts) -> bool:
        """Whether engines don't show their networks now, because the control plane does not answer."""
        return False

    def missing_network_hint(self, facts: FleetFacts) -> str:
        """Another reason than its absence why the hosts don't list a network; "" for none."""
        return ""

    # Changes

    @abstractmethod
    def plan_deploy(self, facts: FleetFacts, batch: Batch) -> Plan:
        """What is missing; empty if nothing is. Pure."""

    def complete_plan(self, session: Session, facts: FleetFacts, plan: Plan) -> Plan:
        """Add to a deployment's plan what needs further questions, such as the connections that it cuts."""
        return plan

    def plan_new_ca(self, session: Session, facts: FleetFacts) -> Plan | None:
        """The plan that replaces the CA and all certificates; None if the session's next deployment does."""
        raise Refused(f"this {self.noun} has no certificates to replace", hint="there is nothing to do")

    def list_agent_keys(self, facts: FleetFacts) -> dict[str, Secret]:
        """Return the keys that its agents share, by their file. Raises `Refused` if they can't change now."""
        return {}

    def store(self, session: Session, at: str = "") -> KeyValue | None:
        """The key-value store that its steps write to, reached through the host ``at``, or through any."""
        return None

    def gossip_to_join(self, facts: FleetFacts) -> dict[str, str]:
        """The hosts' gossip addresses, if an engine does not rejoin by itself after a restart."""
        return {}

    @abstractmethod
    def write_proof(self, session: Session, value: bytes) -> None:
        """Keep the fingerprint of a green proof; an empty one removes it."""

    @abstractmethod
    def has_proof(self, session: Session, facts: FleetFacts, value: bytes) -> bool:
        """Tell whether this fingerprint is the recorded one."""
