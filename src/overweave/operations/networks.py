"""The creation and removal of further networks: `apply-networks`."""

from __future__ import annotations

from collections.abc import Sequence

from overweave.checks.proof.matrix import Matrix
from overweave.core.errors import FleetError, Refused
from overweave.core.frozen import frozen
from overweave.deploy.declared.plan import Reconciliation
from overweave.deploy.declared.run import (
    apply_reconciliation,
    gather_network_state,
    plan_and_check_networks,
    prove_networks,
)
from overweave.deploy.declared.selection import LISTED_ONLY, NetworkSelection
from overweave.fleet.session import Session
from overweave.remote.steps import Plan, RemoveNetwork

from .model import Applied, Confirm, Operation, Proposal

Proofs = dict[str, Matrix]


@frozen
class ApplyNetworks(Operation[Reconciliation, Proofs]):
    """Give the hosts the selected networks. ``replaces`` allows recreating those that differ.

    The result is empty until `prove` has added the proof of each tested network.
    """

    selection: NetworkSelection = LISTED_ONLY
    replaces: bool = False

    def propose(self, session: Session) -> Proposal[Reconciliation]:
        observed = gather_network_state(session, self.selection)
        decided, findings = plan_and_check_networks(
            session, observed, replaces=self.replaces, selection=self.selection
        )
        statement = _describe_removals(decided.plan)
        return Proposal(decided.plan, decided, statement, findings, refusal=_join_refusals(decided.refused))

    def apply(
        self, session: Session, proposal: Proposal[Reconciliation], confirm: Confirm
    ) -> Applied[Proofs]:
        apply_reconciliation(session, proposal.plan, self.selection)
        return Applied(proposal.plan, {})

    def prove(self, session: Session, applied: Applied[Proofs]) -> Matrix | None:
        applied.result.update(prove_networks(session, applied.plan, self.selection))
        return max(applied.result.values(), key=lambda matrix: bool(matrix.failed), default=None)


def _describe_removals(plan: Plan) -> str:
    removed = [f"{step.name} on {step.host}" for step in plan.steps if isinstance(step, RemoveNetwork)]
    return f"These networks are removed: {', '.join(removed)}." if removed else ""


def _join_refusals(refusals: Sequence[Refused]) -> Refused | FleetError | None:
    return FleetError(refusals) if refusals[1:] else next(iter(refusals), None)
