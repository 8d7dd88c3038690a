"""The deployment of the fleet's networks: `deploy-overlay`, and the runbook that changes the main one."""

from __future__ import annotations

from dataclasses import field, replace

from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_record import is_proven
from overweave.core.errors import FleetError, Refused
from overweave.core.frozen import frozen
from overweave.deploy.model import Deployment, DeploymentRequest, MainPlan, PlannedDeployment
from overweave.deploy.preflight import run_preflight
from overweave.deploy.run import ConfirmPlan, deploy_all_networks, plan_all_networks
from overweave.fleet.session import Session
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RemoveNetwork

from .model import Applied, Confirm, Operation, Proposal


@frozen
class Deploy(Operation[PlannedDeployment, Deployment]):
    """Deploy the networks of a ``request``. Each is proven before the next begins.

    - ``proves_always``: prove the main network also if it has a proof on record, as a report of that needs.
    - ``proves_main``: prove it after any change, also one of other networks.
    """

    request: DeploymentRequest = field(default_factory=DeploymentRequest)
    proves_always: bool = False
    proves_main: bool = False

    def propose(self, session: Session, facts: FleetFacts | None = None) -> Proposal[PlannedDeployment]:
        """Run preflight, and plan. Pass the ``facts`` if they were just gathered."""
        checked, facts = run_preflight(session, replace_network=self.request.replaces_main, gathered=facts)
        try:
            planned = plan_all_networks(session, self.request, checked, facts)
        except (Refused, FleetError) as refusal:
            if checked.passed:
                raise
            return Proposal(
                Plan(), PlannedDeployment(self.request, checked, facts, MainPlan(Plan())), refusal=refusal
            )
        return Proposal(planned.plan, planned)

    def apply(
        self, session: Session, proposal: Proposal[PlannedDeployment], confirm: ConfirmPlan
    ) -> Applied[Deployment]:
        deployed = deploy_all_networks(session, proposal.details, confirm)
        return Applied(deployed.plan, deployed, deployed.matrix)

    def prove(self, session: Session, applied: Applied[Deployment]) -> Matrix | None:
        if applied.proof is not None or not self._needs_main_proof(session, applied):
            return applied.proof
        # Imported late: a run with nothing to do would wait for sixty modules.
        from overweave.deploy.changes import prove_with_egress

        return prove_with_egress(session, session.found)

    def _needs_main_proof(self, session: Session, applied: Applied[Deployment]) -> bool:
        """Return whether to prove a main network that has not changed: on request, or because nothing else
        shows that it has survived the changes to other networks."""
        if not applied.plan:
            return self.proves_always
        return self.proves_main or not (applied.result.proofs and is_proven(session, session.found))


@frozen
class ChangeNetwork(Deploy):
    """Make the main network anew if its subnet or MTU differs, and ask first, also if it is unused."""

    request: DeploymentRequest = field(
        default_factory=lambda: DeploymentRequest(replaces_main=True, replaces_further=True)
    )

    def propose(self, session: Session, facts: FleetFacts | None = None) -> Proposal[PlannedDeployment]:
        proposal = super().propose(session, facts)
        wanted = session.fleet.network
        if not any(isinstance(s, RemoveNetwork) and s.name == wanted.name for s in proposal.plan.steps):
            return proposal
        statement = f"Network {wanted.name} is removed and made again with {wanted.subnet}."
        return replace(proposal, statement=statement)


def deploy_next(session: Session, request: DeploymentRequest, confirm: Confirm) -> Deployment:
    """Plan, confirm and apply a deployment that could only be planned after an operation's first steps."""
    planned = plan_all_networks(
        session, request, *run_preflight(session, replace_network=request.replaces_main)
    )
    confirm(planned.plan)
    return deploy_all_networks(session, planned, confirm)
