"""The deployment of the fleet's networks: `deploy-overlay`, and the runbook that changes the main one."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_record import is_proven
from overweave.core.compose import ComposeProject
from overweave.core.errors import FleetError, Refused
from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.deploy.all_networks import FleetDeployment, add_further_networks, deploy_all_networks
from overweave.deploy.run import PlannedDeployment, build_deployment_plan, run_preflight
from overweave.fleet.session import Session
from overweave.remote.steps import Plan, RemoveNetwork

from .model import Applied, Confirm, Operation, Proposal


@frozen
class Deploy(Operation[PlannedDeployment, FleetDeployment]):
    """Deploy the main network, then those of ``projects`` and those that the fleet has. Each is proven
    before the next begins.

    - ``about``: the only hosts that may change, if not all.
    - ``proves_always``: prove also what has a proof on record, as a report of the proof needs.
    - ``proves_main``: after any change, prove the main network, too.
    """

    projects: tuple[ComposeProject, ...] = ()
    replace_network: bool = False
    batch: Batch = ALL_AT_ONCE
    about: Collection[str] = ()
    proves_always: bool = False
    proves_main: bool = False

    def propose(self, session: Session) -> Proposal[PlannedDeployment]:
        replaces = self.replace_network
        checked, facts = run_preflight(session, replace_network=replaces)
        try:
            main = build_deployment_plan(
                session, facts, replace_network=replaces, batch=self.batch, checked=checked, about=self.about
            )
        except (Refused, FleetError) as refusal:
            if checked.passed:
                raise
            return Proposal(Plan(), PlannedDeployment(checked, facts, Plan()), refusal=refusal)
        planned = PlannedDeployment(checked, facts, main)
        return Proposal(*add_further_networks(session, planned, self.projects, replace_network=replaces))

    def apply(
        self, session: Session, proposal: Proposal[PlannedDeployment], confirm: Confirm
    ) -> Applied[FleetDeployment]:
        deployed = deploy_all_networks(
            session,
            self.projects,
            before=confirm,
            replace_network=self.replace_network,
            batch=self.batch,
            about=self.about,
            prove_all=self.proves_always,
            planned=proposal.details,
        )
        return Applied(deployed.whole.plan, deployed, deployed.whole.matrix)

    def prove(self, session: Session, applied: Applied[FleetDeployment]) -> Matrix | None:
        if applied.proof is not None or not self._needs_main_proof(session, applied):
            return applied.proof
        # Imported late: a run with nothing to do would wait for sixty modules.
        from overweave.deploy.changes import prove_with_egress

        return prove_with_egress(session, session.found)

    def _needs_main_proof(self, session: Session, applied: Applied[FleetDeployment]) -> bool:
        """Return whether to prove a main network that has not changed: on request, or because nothing else
        shows that it has survived the changes to other networks."""
        if not applied.plan:
            return self.proves_always
        return self.proves_main or not (applied.result.proofs and is_proven(session, session.found))


@frozen
class ChangeNetwork(Deploy):
    """Make the main network anew if its subnet or MTU differs, and ask first, also if it is unused."""

    replace_network: bool = True

    def propose(self, session: Session) -> Proposal[PlannedDeployment]:
        proposal = super().propose(session)
        wanted = session.fleet.network
        if not any(isinstance(s, RemoveNetwork) and s.name == wanted.name for s in proposal.plan.steps):
            return proposal
        statement = f"Network {wanted.name} is removed and made again with {wanted.subnet}."
        return replace(proposal, statement=statement)
