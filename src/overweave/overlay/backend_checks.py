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


class Checks:
    """A backend's additions to the checks before a deployment (preflight) and to the fault diagnosis (`fab
    doctor`).

    The defaults add nothing. A backend imports its checks inside the methods, because most runs need no
    diagnosis.
    """

    same_host_name = (Severity.ERROR, "engines tell each other apart by host name")
    """How severe it is that two hosts have one name, and why."""
    harm_of_live_restore = ""
    """Why live-restore deserves a warning, if it does."""
    main_network_check = ""
    """The name of doctor's findings on a missing main network or anchor, if the backend has its own."""
    not_joined = "is not part of the overlay"
    """The text that follows "the running engine" in the message about an engine outside the overlay."""
    engines_register = False
    """Whether the health gate waits until an engine that restarted has registered its address."""

    def preflight(self) -> Added[Check]:
        """Return the backend's extra checks before a deployment, keyed by the common check after which they
        run."""
        return {}

    def doctor(self) -> Added[DoctorCheck]:
        """Return the backend's extra checks for `fab doctor`, keyed by the common check after which they
        run."""
        return {}

    def preflight_in_doctor(self) -> Sequence[Check]:
        """Return the backend's pre-deployment checks that `fab doctor` also runs on a deployed network."""
        return ()

    def ports(self, facts: FleetFacts) -> Sequence[RequiredPort]:
        """Return the ports that must be open between hosts for the backend's control plane, not counting
        Docker's gossip port."""
        return ()

    def ports_of_servers(self, facts: FleetFacts) -> Mapping[str, Sequence[RequiredPort]]:
        """Return the ports that must be open on each swarm manager or cluster store server, by host name.
        Other hosts need only the `ports` that are marked ``everywhere``."""
        return {}

    def logs_pings(self, host: HostFacts) -> bool:
        """Return whether the backend's programs on a host would log a plain probe of their ports as an
        attack."""
        return False

    def vnis(self, facts: FleetFacts) -> Vnis:
        """Return how the backend assigns VNIs."""
        return Vnis()

    def conditions(self, fleet: Fleet) -> frozenset[str]:
        """Return keywords that describe the backend's setup. They select which known Docker problems in
        overlay/preflight/advisories.txt apply."""
        return frozenset()

    def knows_all_members(self, facts: FleetFacts) -> bool:
        """Whether the facts list every member host of the network, including hosts that the command was not
        given."""
        return bool(facts.led_swarm)

    def unnamed_engines(self, facts: FleetFacts) -> Sequence[str]:
        """Return the names or addresses of the network's member hosts that were not given to this command."""
        return ()

    def can_migrate(self, fleet: Fleet) -> bool:
        """Whether to suggest migrating to Swarm mode when an upgraded Docker no longer starts with the
        cluster store flags."""
        return True

    def needs_boot_unit(self, host: HostFacts) -> bool:
        """Whether the host should have overweave-boot.service, which starts the containers that Docker gave
        up on after a reboot."""
        return False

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
