"""The move from a cluster store to a swarm and back, and the removal of the store: `migrate`."""

from __future__ import annotations

from overweave.checks.proof.matrix import Matrix
from overweave.core.frozen import frozen
from overweave.deploy import changes
from overweave.deploy.project_losses import describe_interruption
from overweave.fleet.session import Session
from overweave.operations.model import Applied, Confirm, Operation, Proposal
from overweave.remote.steps import Plan

from .run import Migration, apply_migration, finish_migration, plan_finish_migration, plan_migration


@frozen
class Migrate(Operation[Migration, None]):
    """Move the hosts ``to`` a backend in turn, with a proof after each."""

    to: str

    def propose(self, session: Session) -> Proposal[Migration]:
        migration = plan_migration(session, self.to)
        plan = Plan(tuple(stage for turn in migration.turns for stage in turn.plan.stages))
        warnings = tuple(describe_interruption(session.found))
        return Proposal(plan, migration, findings=migration.findings, warnings=warnings)

    def apply(self, session: Session, proposal: Proposal[Migration], confirm: Confirm) -> Applied[None]:
        return Applied(proposal.plan, None, apply_migration(session, proposal.details))


@frozen
class FinishMigration(Operation[None, None]):
    """Remove the cluster store, once all hosts are in the swarm."""

    def propose(self, session: Session) -> Proposal[None]:
        statement = "This removes the store with all its data. The fleet can't go back to it."
        return Proposal(plan_finish_migration(session), None, statement)

    def apply(self, session: Session, proposal: Proposal[None], confirm: Confirm) -> Applied[None]:
        if proposal.plan:
            finish_migration(session, proposal.plan)
        return Applied(proposal.plan, None)

    def prove(self, session: Session, applied: Applied[None]) -> Matrix | None:
        return changes.proven(session, session.found) if applied.plan else None
