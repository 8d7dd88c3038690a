"""The operations that replace keys, tokens and certificates.

Only a store's new certificates can restart an engine. The others change no address, so they need no
aftercare, which would fail on a host whose engine is down.
"""

from __future__ import annotations

from dataclasses import replace

from overweave.backends.cluster_store.gather import gather_for_consul
from overweave.backends.cluster_store.rotation import plan_gossip_key_rotation
from overweave.backends.routed.deploy import list_agent_keys
from overweave.backends.swarm.gather import gather_for_swarm
from overweave.backends.swarm.managers import plan_key_renewal
from overweave.backends.swarm.rotate import plan_join_token_rotation
from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.checks.proof.proof_target import refuse_without_network
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import ALL_AT_ONCE, Batch
from overweave.deploy import changes
from overweave.deploy.model import DeploymentRequest, PlannedDeployment
from overweave.deploy.rotate_keys import plan_new_keys
from overweave.deploy.run import deploy_all_networks
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.session import Session
from overweave.network.tunnel.phases import plan_tunnel_key_rotation
from overweave.remote.steps import Plan

from .deploy import Deploy
from .model import NO_AFTERCARE, Applied, Confirm, OnePlan, Operation, Proposal


@frozen
class RotateJoinTokens(OnePlan[None]):
    """Replace the tokens that let hosts join the swarm."""

    def propose(self, session: Session) -> Proposal[None]:
        return Proposal(plan_join_token_rotation(gather_for_swarm(session)), None, aftercare=NO_AFTERCARE)


@frozen
class RotateUnlockKey(OnePlan[None]):
    """Replace the key that unlocks the swarm's managers."""

    def propose(self, session: Session) -> Proposal[None]:
        return Proposal(plan_key_renewal(gather_for_swarm(session)), None, aftercare=NO_AFTERCARE)


@frozen
class RotateGossipKey(OnePlan[None]):
    """Replace the key of Consul's gossip."""

    def propose(self, session: Session) -> Proposal[None]:
        return Proposal(plan_gossip_key_rotation(gather_for_consul(session)), None, aftercare=NO_AFTERCARE)


@frozen
class RotateTunnelKeys(OnePlan[None]):
    """Replace the tunnel's keys. The plan ends with its own proof, so that a red one rolls it back."""

    def propose(self, session: Session) -> Proposal[None]:
        facts = gather_facts(session)
        if not (plan := plan_tunnel_key_rotation(facts)):
            raise Refused("these hosts have no tunnel", hint="`overweave deploy-overlay --encrypt` makes one")
        refuse_without_network(session, facts)
        return Proposal(plan, None, aftercare=NO_AFTERCARE)


@frozen
class KeyPlans:
    """The plans for the keys of the routing agents and monitors, and for those of the tunnel."""

    agents: Plan
    tunnel: Plan


@frozen
class RotateAgentKeys(Operation[KeyPlans, None]):
    """Replace the keys of the routing agents and monitors, if there are any, and with ``tunnel`` its keys."""

    tunnel: bool = False

    def propose(self, session: Session) -> Proposal[KeyPlans]:
        facts = gather_facts(session)
        agents = plan_new_keys(facts, list_agent_keys(facts))
        plans = KeyPlans(agents, plan_tunnel_key_rotation(facts) if self.tunnel else Plan())
        return Proposal(Plan(plans.agents.stages + plans.tunnel.stages), plans, aftercare=NO_AFTERCARE)

    def apply(self, session: Session, proposal: Proposal[KeyPlans], confirm: Confirm) -> Applied[None]:
        # One after the other, so that a rollback of the tunnel's keys leaves the other new keys.
        for plan in filter(None, (proposal.details.agents, proposal.details.tunnel)):
            changes.apply_plan(session, plan)
        return Applied(proposal.plan, None)


@frozen
class RotateCertificates(Operation[PlannedDeployment | None, None]):
    """Replace the CA, all certificates, and the keys of a tunnel.

    A swarm has a plan for its CA. A store gets its new one from a deployment, which is the proposal's
    details; ``batch`` limits how many engines restart at once then.
    """

    batch: Batch = ALL_AT_ONCE

    def propose(self, session: Session) -> Proposal[PlannedDeployment | None]:
        facts = gather_facts(session)
        if tunnel_keys := plan_tunnel_key_rotation(facts):
            # Begin nothing that could not be proven afterwards.
            refuse_without_network(session, facts)
        if new_ca := backend_of(facts.fleet).plan_new_ca(session, facts):
            return Proposal(Plan(tunnel_keys.stages + new_ca.stages), None, aftercare=NO_AFTERCARE)
        deployment = Deploy(DeploymentRequest(batch=self.batch)).propose(session)
        plan = Plan(deployment.plan.stages + tunnel_keys.stages)
        return Proposal(plan, deployment.details, refusal=deployment.refusal)

    def apply(
        self, session: Session, proposal: Proposal[PlannedDeployment | None], confirm: Confirm
    ) -> Applied[None]:
        if proposal.details is None:
            changes.apply_plan(session, proposal.plan)
            return Applied(proposal.plan, None)
        deployed = deploy_all_networks(session, proposal.details, confirm)
        applied = Applied(deployed.plan, None, deployed.matrix)
        if deployed.matrix and deployed.matrix.failed:
            return applied
        # Planned anew: the deployment may have changed what the tunnels know of each other.
        if tunnel_keys := plan_tunnel_key_rotation(session.found):
            changes.apply_plan(session, tunnel_keys)
        return replace(applied, plan=Plan(deployed.plan.stages + tunnel_keys.stages))

    def prove(self, session: Session, applied: Applied[None]) -> Matrix:
        return applied.proof or changes.proven(session, gather_facts(session))
