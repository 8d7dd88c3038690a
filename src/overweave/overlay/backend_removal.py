"""The base class for a backend's removals."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.errors import refuse
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from . import occupied
from .changes import proven
from .deploy import deploy
from .interface.removal import Dead as Dead
from .interface.removal import RemovalInterface
from .proof.matrix import Matrix
from .proof.proof_record import forget_proof
from .session import Session


class Removal(RemovalInterface):
    """Adds the defaults that use the shared deployment and proof."""

    def begin_destroy(self, session: Session) -> None:
        forget_proof(session)

    def plan_destroy_without(self, session: Session, facts: FleetFacts, dead: Dead) -> Plan:
        refuse(occupied.refusals(facts))
        dead.refuse_unless_gone(facts)
        return dead.teardown(facts, alone=True)

    def readdress(self, session: Session, name: str, before: Callable[[Plan], None]) -> tuple[Plan, Matrix]:
        done = deploy(session, before=before)
        return done.plan, done.matrix or proven(session, done.facts)
