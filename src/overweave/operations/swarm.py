"""The operations on a swarm itself: its quorum, its locked managers, and the address of a node."""

from __future__ import annotations

from overweave.backends.swarm import lost_quorum, managers, replace_address
from overweave.backends.swarm.gather import gather_for_swarm
from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.core.command import Secret
from overweave.core.errors import UsageError
from overweave.core.frozen import frozen
from overweave.deploy import changes
from overweave.deploy.model import DeploymentRequest, PlannedDeployment
from overweave.deploy.run import deploy_all_networks
from overweave.fleet.session import Session
from overweave.remote.steps import Plan, abbreviate_names

from .deploy import Deploy, deploy_next
from .model import NO_AFTERCARE, Applied, Confirm, OnePlan, Operation, Proposal

SwarmRecovery = lost_quorum.Planned | PlannedDeployment
"""What a recovery begins with: the survivor's takeover, or the deployment if an earlier run got that far."""


@frozen
class RecoverSwarm(Operation[SwarmRecovery, None]):
    """Make ``survivor`` the only manager of a swarm that has lost its quorum, and deploy the other hosts."""

    survivor: str

    def propose(self, session: Session) -> Proposal[SwarmRecovery]:
        takeover = lost_quorum.make_recovery(session, self.survivor)
        if takeover.plan:
            statement = f"The engine of {self.survivor} continues as the only manager, and restarts."
            return Proposal(takeover.plan, takeover, statement, takeover.findings)
        session.continue_with(lost_quorum.wanted(session.wanted))
        deployment = Deploy().propose(session)
        return Proposal(deployment.plan, deployment.details, refusal=deployment.refusal)

    def apply(self, session: Session, proposal: Proposal[SwarmRecovery], confirm: Confirm) -> Applied[None]:
        if isinstance(proposal.details, PlannedDeployment):
            return self._resume(session, proposal.details, confirm)
        changes.apply_plan(session, proposal.plan)
        lost_quorum.forget(session, proposal.details.gone)
        rejoined = lost_quorum.rejoin_gossip(session, self.survivor)
        session.continue_with(lost_quorum.wanted(session.wanted))
        deployed = deploy_next(session, DeploymentRequest(), confirm)
        return Applied(Plan(proposal.plan.stages + rejoined.stages + deployed.plan.stages), None)

    def _resume(self, session: Session, planned: PlannedDeployment, confirm: Confirm) -> Applied[None]:
        """Finish an interrupted recovery, which may have skipped the restart of the survivor's engine."""
        earlier = len(session.admitted)
        if lost_quorum.rejoin_gossip(session, self.survivor):
            deploy_next(session, planned.request, confirm)
        else:
            deploy_all_networks(session, planned, confirm)
        proof = lost_quorum.proven(session, self.survivor, again=True)
        stages = tuple(stage for plan in session.admitted[earlier:] for stage in plan.stages)
        return Applied(Plan(stages), None, proof)

    def prove(self, session: Session, applied: Applied[None]) -> Matrix:
        return applied.proof or changes.proven(session, gather_facts(session))


@frozen
class ReplaceAddress(Operation[None, None]):
    """Let ``host`` leave the swarm, and join it again with the address that it has now."""

    host: str

    def propose(self, session: Session) -> Proposal[None]:
        names = session.fleet.names
        if self.host not in names:
            raise UsageError(f"there is no host {self.host}", hint=f"the hosts are {abbreviate_names(names)}")
        plan = replace_address.plan_address_change(session, gather_facts(session), self.host)
        statement = f"{self.host} leaves the swarm and joins it again: {replace_address.REJOIN_COST}."
        return Proposal(plan, None, statement)

    def apply(self, session: Session, proposal: Proposal[None], confirm: Confirm) -> Applied[None]:
        if proposal.plan:
            replace_address.apply_address_change(session, proposal.plan, self.host)
        return Applied(proposal.plan, None)

    def prove(self, session: Session, applied: Applied[None]) -> Matrix | None:
        return changes.proven(session, gather_facts(session)) if applied.plan else None


@frozen
class UnlockSwarm(OnePlan[None]):
    """Unlock the locked managers with ``key``, or else with the key that an unlocked one has."""

    key: Secret | None = None

    def propose(self, session: Session) -> Proposal[None]:
        return Proposal(
            managers.plan_unlock(gather_for_swarm(session), self.key), None, aftercare=NO_AFTERCARE
        )
