"""The defaults of a backend that hold for any data path."""

from __future__ import annotations

from functools import cached_property

from overweave.remote.facts.fleet import FleetFacts

from .backend_checks import Checks
from .interface.backend import Backend
from .interface.status import Status
from .session import Session
from .underlay.addresses import Advertise, choose_advertise_addresses


class BaseBackend(Backend):
    """A backend base class with defaults: control traffic uses the hosts' advertised addresses, and passed
    connectivity tests are recorded on the hosts."""

    @cached_property
    def checks(self) -> Checks:
        """The backend's additions to the pre-deployment checks and to `fab doctor`; by default none."""
        return Checks()

    @cached_property
    def status(self) -> Status:
        """The backend's hooks for the report of `fab status`."""
        return Status()

    def control_addresses(self, facts: FleetFacts) -> dict[str, Advertise]:
        """Return each host's address for control-plane traffic: the address that it advertises."""
        return choose_advertise_addresses(facts)[0]

    def write_proof(self, session: Session, value: bytes) -> None:
        """Save the outcome of the last connectivity test on the hosts. ``value`` is the fingerprint of the
        state that passed, a marker for failed egress, or empty to clear the outcome."""
        from .proof.proof_record import write_proof_on_hosts

        write_proof_on_hosts(session, value)

    def has_proof(self, session: Session, facts: FleetFacts, value: bytes) -> bool:
        """Return whether the hosts have saved ``value`` as the outcome of the last connectivity test."""
        from .proof.proof_record import is_proof_on_hosts

        return is_proof_on_hosts(session, value)
