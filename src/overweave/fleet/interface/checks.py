"""What a backend adds to preflight and doctor."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import field
from typing import TYPE_CHECKING, TypeVar

from overweave.core.findings import Finding
from overweave.core.frozen import frozen
from overweave.remote.steps import Plan, Step

if TYPE_CHECKING:
    from overweave.core.model import Fleet
    from overweave.fleet.fault import Fault
    from overweave.fleet.places import Places
    from overweave.fleet.session import Session
    from overweave.remote.facts.fleet import FleetFacts
    from overweave.remote.facts.live import Live

    from .ports import RequiredPort

    Check = Callable[[FleetFacts], Iterable[Finding]]
    DoctorCheck = Callable[[Live, Places], Iterable[Fault]]

C = TypeVar("C")
Added = Mapping[C | None, Sequence[C]]
"""A backend's checks, by the shared check that they follow, or by `FIRST`. Findings of one severity and layer
are reported in the order of their checks."""
FIRST = None


def merge_checks(shared: Iterable[C], added: Added[C]) -> list[C]:
    """Return the checks that all backends share, with one backend's checks inserted. ``added`` maps a shared
    check to those that follow it, and None to those that come first."""
    checks = list(added.get(FIRST, ()))
    for check in shared:
        checks += (check, *added.get(check, ()))
    return checks


@frozen
class Vnis:
    """How a backend assigns VXLAN network identifiers (VNIs).

    - ``first``: the VNI from which the backend counts up; None if the next ones can't be predicted.
    - ``planned``: the networks that a first deployment creates, by VNI.
    - ``other_port``: advice on how to move the overlay to another UDP port; "" if that is impossible.
    """

    first: int | None = None
    planned: Mapping[int, str] = field(default_factory=dict)
    other_port: str = ""


@frozen
class Needs:
    """What a backend needs of the hosts, and of the paths between them."""

    ports: Sequence[RequiredPort] = ()
    """The ports of its control plane, without Docker's gossip port."""
    ports_of_servers: Mapping[str, Sequence[RequiredPort]] = field(default_factory=dict)
    """The ports of each manager or server. Other hosts need only those that are marked ``everywhere``."""
    logs_pings: Collection[str] = ()
    """The hosts on which its programs would log a plain probe of their ports as an attack."""
    needs_boot_unit: Collection[str] = ()
    """The hosts that need overweave-boot.service, which starts containers that Docker gave up on."""
    vnis: Vnis = field(default_factory=Vnis)
    conditions: frozenset[str] = frozenset()
    """The keywords that select known problems from checks/preflight/advisories.txt."""


class Checks:
    """A backend's additions to the checks before a deployment (preflight) and to the fault diagnosis
    (`overweave doctor`).

    The defaults add nothing. A backend imports its checks inside the methods, because most runs need no
    diagnosis.
    """

    def preflight(self) -> Added[Check]:
        """Return the backend's extra checks before a deployment, keyed by the common check after which they
        run."""
        return {}

    def doctor(self) -> Added[DoctorCheck]:
        """Return the backend's extra checks for `overweave doctor`, keyed by the common check after which
        they run."""
        return {}

    def preflight_in_doctor(self) -> Sequence[Check]:
        """Return the backend's pre-deployment checks that `overweave doctor` also runs on a deployed
        network."""
        return ()

    def list_needs(self, facts: FleetFacts) -> Needs:
        """Return what the shared checks have to verify for this backend."""
        return Needs()

    def can_migrate(self, fleet: Fleet) -> bool:
        """Whether to suggest migrating to Swarm mode when an upgraded Docker no longer starts with the
        cluster store flags."""
        return True

    def with_records(self, session: Session, live: Live) -> Live:
        """Return the hosts' observed state, ``live``, extended by the networks and endpoints that the control
        plane (swarm or cluster store) has stored."""
        return live

    def reported_entries(self, live: Live, places: Places) -> Mapping[str, set[str]]:
        """Return, by host, the IP and MAC addresses that the common checks for stale FDB and neighbour
        entries must skip, because the backend's own checks report them.

        ``live`` is the hosts' observed state, and ``places`` says where each container and endpoint is.
        """
        return {}

    def plan_missing_main_network(self, facts: FleetFacts) -> Sequence[Step]:
        """Plan to create the main network as deployed, on the hosts that have lost it. An overlay needs no
        step: it returns with its anchor."""
        return ()

    def first_repair(
        self, session: Session, facts: FleetFacts, faults: Sequence[Fault], done: Sequence[Step]
    ) -> Plan:
        """Plan the backend's repairs of ``faults`` that must run before any other repair.

        Repairs run in rounds; ``done`` has the steps that earlier rounds already tried.
        """
        return Plan()

    def complete_repair(self, live: Live, plan: Plan) -> Plan:
        """Return a repair's plan with the steps that its remedies make necessary under this backend."""
        return plan
