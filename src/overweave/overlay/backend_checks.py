"""What a backend adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import field
from typing import TYPE_CHECKING, TypeVar

from overweave.core.findings import Finding, Severity
from overweave.core.frozen import frozen
from overweave.remote.steps import Plan, Step

if TYPE_CHECKING:
    from overweave.core.model import Fleet
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.host import HostFacts
    from overweave.remote.facts.live import Live

    from .doctor.fault import Fault
    from .doctor.places import Places
    from .interface.ports import RequiredPort
    from .session import Session

    Check = Callable[[FleetFacts], Iterable[Finding]]
    DoctorCheck = Callable[[Live, Places], Iterable[Fault]]

C = TypeVar("C")
Added = Mapping[C | None, Sequence[C]]
"""A backend's checks, by the shared check that they follow, or by `FIRST`. Findings of one severity and layer
are reported in the order of their checks."""
FIRST = None


def merge_checks(shared: Iterable[C], added: Added[C]) -> list[C]:
    """Return the shared checks with a backend's checks inserted at their places."""
    checks = list(added.get(FIRST, ()))
    for check in shared:
        checks += (check, *added.get(check, ()))
    return checks


@frozen
class Vnis:
    """How a backend assigns VNIs.

    - It counts up from ``first``, which is None if the next ones can't be predicted.
    - ``planned`` has the networks that a first deployment creates, by their VNIs.
    - ``other_port`` says how to move the overlay to another UDP port, if that is possible.
    """

    first: int | None = None
    planned: Mapping[int, str] = field(default_factory=dict)
    other_port: str = ""


class Checks:
    """A backend's hooks into preflight and doctor.

    The defaults add nothing. A backend imports its checks inside the methods, because most runs need no
    doctor.
    """

    same_host_name = (Severity.ERROR, "engines tell each other apart by host name")
    """How severe it is that two hosts have one name, and why."""
    harm_of_live_restore = ""
    """Why live-restore deserves a warning, if it does."""
    not_joined = "is not part of the overlay"
    """The text that follows "the running engine" in the message about an engine outside the overlay."""
    engines_register = False
    """Whether the health gate waits until an engine that restarted has registered its address."""

    def preflight(self) -> Added[Check]:
        """Return the backend's preflight checks, by the shared check that they follow."""
        return {}

    def doctor(self) -> Added[DoctorCheck]:
        """Return the backend's doctor checks, by the shared check that they follow."""
        return {}

    def preflight_in_doctor(self) -> Sequence[Check]:
        """Return the preflight checks that doctor also runs."""
        return ()

    def ports(self, facts: FleetFacts) -> Sequence[RequiredPort]:
        """Return the ports that the control plane needs, besides the engines' gossip."""
        return ()

    def ports_of_servers(self, facts: FleetFacts) -> Mapping[str, Sequence[RequiredPort]]:
        """Return the `ports` of each host that runs the control plane. Other hosts have only the ports that
        are needed ``everywhere``."""
        return {}

    def logs_pings(self, host: HostFacts) -> bool:
        """Return whether the backend's programs on a host would log a plain probe of their ports as an
        attack."""
        return False

    def vnis(self, facts: FleetFacts) -> Vnis:
        """Return how the backend assigns VNIs."""
        return Vnis()

    def conditions(self, fleet: Fleet) -> frozenset[str]:
        """Return the backend's conditions in overlay/preflight/advisories.txt that hold for this fleet."""
        return frozenset()

    def knows_all_members(self, facts: FleetFacts) -> bool:
        """Whether these facts list every member of the network, also those that are not named."""
        return bool(facts.led_swarm or facts.led_store)

    def unnamed_engines(self, facts: FleetFacts) -> Sequence[str]:
        """Return the overlay's engines that are on none of the given hosts."""
        return ()

    def can_migrate(self, fleet: Fleet) -> bool:
        """Whether to offer a migration when an upgraded engine no longer starts with the flags of a store."""
        return True

    def needs_boot_unit(self, host: HostFacts) -> bool:
        """Whether a deployment has installed the unit that finishes a boot there."""
        return False

    def with_records(self, session: Session, live: Live) -> Live:
        """Return ``live`` with the control plane's records of networks and endpoints."""
        return live

    def reported_entries(self, live: Live, places: Places) -> Mapping[str, set[str]]:
        """Return, by host, the addresses and MACs whose stale FDB and neighbour entries the backend
        reports."""
        return {}

    def first_repair(
        self, session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Sequence[Step]
    ) -> Plan:
        """Plan the repairs that must precede all others. ``done`` are the steps of earlier rounds."""
        return Plan()
