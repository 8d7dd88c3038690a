"""The move of a running overlay out of its encrypted tunnel: `leave-tunnel`."""

from __future__ import annotations

from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.core.errors import Refused
from overweave.core.frozen import frozen
from overweave.core.model import Batch
from overweave.deploy import changes
from overweave.fleet.session import Session

from .leave_tunnel import TunnelExit, describe_new_addresses, leave_tunnel, plan_leave_tunnel
from .model import Applied, Confirm, Operation, Proposal


@frozen
class LeaveTunnel(Operation[TunnelExit, None]):
    """Send the overlay's packets past the tunnel, a ``batch`` of hosts at a time, and remove the tunnel."""

    batch: Batch

    def propose(self, session: Session) -> Proposal[TunnelExit]:
        if session.wanted.tunnel:
            raise Refused(
                "the inventory asks for the tunnel, so the next deployment would bring it back",
                hint="remove `underlay:` from the inventory first",
            )
        planned = plan_leave_tunnel(session, gather_facts(session), self.batch)
        addresses = describe_new_addresses(planned.facts)
        statement = f"{addresses} Afterwards, the overlay is in clear, and its ports are open.".strip()
        return Proposal(planned.plan, planned, statement)

    def apply(self, session: Session, proposal: Proposal[TunnelExit], confirm: Confirm) -> Applied[None]:
        if not proposal.plan:
            return Applied(proposal.plan, None)
        plan, failed_proof = leave_tunnel(session, proposal.details, self.batch, confirm)
        return Applied(plan, None, failed_proof)

    def prove(self, session: Session, applied: Applied[None]) -> Matrix | None:
        if applied.proof is not None or not applied.plan:
            return applied.proof
        return changes.proven(session, gather_facts(session))
