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
    """Runs the control plane on the hosts' advertised addresses, and records proofs on the hosts."""

    @cached_property
    def checks(self) -> Checks:
        return Checks()

    @cached_property
    def status(self) -> Status:
        return Status()

    def control_addresses(self, facts: FleetFacts) -> dict[str, Advertise]:
        return choose_advertise_addresses(facts)[0]

    def write_proof(self, session: Session, value: bytes) -> None:
        from .proof.proof_record import write_proof_on_hosts

        write_proof_on_hosts(session, value)

    def has_proof(self, session: Session, facts: FleetFacts, value: bytes) -> bool:
        from .proof.proof_record import is_proof_on_hosts

        return is_proof_on_hosts(session, value)
