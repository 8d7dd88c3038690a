"""The base class for a backend's removals."""

from __future__ import annotations

from overweave.checks.proof.proof_record import forget_proofs
from overweave.core.errors import raise_refusals
from overweave.fleet.interface.removal import Dead, RemovalInterface
from overweave.fleet.session import Session
from overweave.network.planning import network_in_use
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan


class Removal(RemovalInterface):
    """A backend's plans for removing hosts, changing their addresses and destroying the overlay."""

    def begin_destroy(self, session: Session) -> None:
        """Run once before the overlay is destroyed. The default deletes the records of its proofs."""
        forget_proofs(session)

    def plan_destroy_without(self, session: Session, facts: FleetFacts, dead: Dead) -> Plan:
        """Plan the teardown of an overlay of which some hosts are dead."""
        raise_refusals(network_in_use.check_network_unused(facts))
        dead.refuse_unless_gone(facts)
        return dead.teardown(facts, alone=True)
