"""What runs an overlay. Only a backend's own folder knows how; everybody else asks `backend_of`.

A default is what fits a backend without the peculiarity that the method is about.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from functools import cache, cached_property
from ipaddress import IPv4Network
from pkgutil import resolve_name
from typing import TYPE_CHECKING, ClassVar

from overweave.core import registry
from overweave.core.command import Secret
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import AUTO, VXLAN_PORT, Batch, Fleet
from overweave.core.protocols import Progress
from overweave.core.store_protocols import KeyValue
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.steps import Plan

from .backend_checks import Checks
from .proof.again import SETTLE_SECONDS


@frozen
class Membership:
    """``sees``: how many other engines a host sees alive. ``role``: its part of the control plane, in words.
    ``down``: what is wrong with that, "" for nothing."""

    registered: bool
    sees: int
    role: str = "-"
    down: str = ""


@frozen
class Words:
    """``member``: a host that runs a part of the control plane. ``runs_it``: what such a host does, after
    "none of these hosts". ``label`` precedes the summary. ``gossip``: the report has a line on it."""

    noun: str = "control plane"
    member: str = "host of the control plane"
    runs_it: str = "runs the control plane"
    label: str = ""
    gossip: bool = False


class Status:
    """What a backend says of itself in `fab status`. The defaults know only which engines take part."""

    words = Words()
    data: ClassVar[dict[str, object]] = {"in_swarm": False}
    """Its own fields of the JSON report."""

    def hosts(self, facts: FleetFacts) -> dict[str, Membership]:

        members = {name for name, host in facts.hosts.items() if backend_of(facts.fleet).is_member(host)}
        outside = Membership(False, 0, down="the engine is not part of the overlay")
        return {n: Membership(True, len(members) - 1) if n in members else outside for n in facts.fleet.names}

    def summary(self, facts: FleetFacts) -> str:
        """The control plane, in a line."""
        members = self.hosts(facts).values()
        return f"{sum(member.registered for member in members)} of {len(members)} engines take part"

    def down(self, facts: FleetFacts) -> str:
        """What is wrong with the control plane as a whole; "" for nothing."""
        return ""

    def is_led_elsewhere(self, facts: FleetFacts) -> bool:
        """Whether the control plane was not asked, because other machines than these hosts run it."""
        return False

    def unlisted(self, facts: FleetFacts) -> list[str]:
        """A sentence for each member that is none of the hosts."""
        return []

    def listing(self, facts: FleetFacts, network: str) -> set[str]:
        """The hosts whose engines should list a network."""
        return set(facts.fleet.names)


if TYPE_CHECKING:
    from .addresses import Advertise
    from .backend_removal import Removal
    from .session import Session

CHOICE = "overweave.backends.choice:with_choice"
"""Imported by its name: the backends build on this package."""


class Backend(ABC):
    noun = "cluster"
    """What messages call its control plane."""
    scope: str
    """The scope that engines show for its networks."""
    overlay_driver = True
    """Its network is one of Docker's overlay driver: engines gossip, containers leave by docker_gwbridge, and
    they have no IPv6."""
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
    convergence_seconds = SETTLE_SECONDS
    """How long engines may take to learn of each other's containers after a change."""

    instead_of_store = "`fab status` shows its state"
    """The hint for a task that needs a key-value store."""

    # The parts that most runs don't need, and so don't import.

    @cached_property
    def checks(self) -> Checks:
        return Checks()

    @cached_property
    def status(self) -> Status:
        return Status()

    @property
    @abstractmethod
    def removal(self) -> Removal: ...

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

    def network_differences(self, facts: FleetFacts, existing: NetworkFact) -> list[str]:
        """How a network differs from the wanted one, in words; empty if it doesn't."""
        from .network import overlay_differences

        return overlay_differences(facts, existing)

    def images(self, fleet: Fleet) -> tuple[str, ...]:
        """The images that its deployments bring to hosts, besides the probe's."""
        return ()

    def vxlan_port(self, facts: FleetFacts) -> int:
        """0 if the network needs none."""
        return VXLAN_PORT

    def control_addresses(self, facts: FleetFacts) -> dict[str, Advertise]:
        """The address of each host for the control plane."""
        from .addresses import addresses

        return addresses(facts)[0]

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

    def write_proof(self, session: Session, value: bytes) -> None:
        """Keep the fingerprint of a green proof; an empty one removes it."""
        from .proof.proof_record import write_on_hosts

        write_on_hosts(session, value)

    def has_proof(self, session: Session, facts: FleetFacts, value: bytes) -> bool:
        from .proof.proof_record import is_on_hosts

        return is_on_hosts(session, value)


def backend_of(fleet: Fleet) -> Backend:
    return _load(fleet.backend)


@cache
def _load(name: str) -> Backend:
    backend: Backend = resolve_name(registry.find(name))
    return backend


def with_backend(fleet: Fleet, hosts: Mapping[str, HostFacts], progress: Progress | None = None) -> Fleet:
    """The fleet with the backend that ``auto`` stands for, and with its hosts' roles."""
    if fleet.backend == AUTO:
        fleet = resolve_name(CHOICE)(fleet, hosts, progress)
    _refuse_other_kind(fleet, hosts)
    return backend_of(fleet).assign_roles(fleet, hosts)


def _refuse_other_kind(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> None:
    """No task may take a routed network for an overlay of Docker's, or the other way round."""
    name, overlay_driver = fleet.network.name, backend_of(fleet).overlay_driver
    for host in hosts.values():
        is_overlay = (network := host.network(name)) is not None and network.driver == "overlay"
        if host.routed.is_of(name) if overlay_driver else is_overlay:
            raise Refused(
                f"network {name} is {'routed' if overlay_driver else 'an overlay'}, and keeps its backend",
                host=host.name,
                hint="name no backend; or deploy another --network with its own --subnet beside it",
            )


def no_store(fleet: Fleet) -> Refused:
    backend = backend_of(fleet)
    return Refused(f"these hosts are in a {backend.noun}, which has no store", hint=backend.instead_of_store)
