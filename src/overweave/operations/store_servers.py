"""The operations on the store's servers: which hosts run one, what they run, and their quorum."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from overweave.backends.cluster_store.backup.format import Backup
from overweave.backends.cluster_store.servers.run import (
    AddServers,
    Planned,
    ReplaceServer,
    ServerChangeRequest,
    carry_out,
    gather_and_plan_upgrade,
    gather_servers,
    make_recovery,
    plan_change,
    wanted_servers,
)
from overweave.backends.cluster_store.store_facts import gather_store_state
from overweave.backends.cluster_store.store_status import StoreState
from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.core.frozen import frozen
from overweave.deploy import changes
from overweave.fleet.session import Session
from overweave.remote.steps import Plan, RestartEngine

from .model import NO_AFTERCARE, USUAL_AFTERCARE, Applied, Confirm, Operation, Proposal


class ServerOperation(Operation[Planned, StoreState | None]):
    """One plan for the store's servers. Its result is the store's new state; None if nothing changed."""

    def apply(
        self, session: Session, proposal: Proposal[Planned], confirm: Confirm
    ) -> Applied[StoreState | None]:
        return _apply_server_plan(session, proposal.details)


@frozen
class ChangeServers(ServerOperation):
    """Add, remove or replace a server. ``named`` is what the user has called its host."""

    request: ServerChangeRequest
    named: str

    def propose(self, session: Session) -> Proposal[Planned]:
        return _make_proposal(plan_change(session, session.wanted, self.request), self._describe())

    def _describe(self) -> str:
        if isinstance(self.request, AddServers):
            return f"{self.named} gets a server of the store."
        if isinstance(self.request, ReplaceServer):
            return f"Another host gets the server of {self.named}."
        return f"{self.named} loses its server of the store."


@frozen
class UpgradeStore(ServerOperation):
    """Run the store from ``image``, or else from the inventory's. ``save_backup`` gets a backup first."""

    image: str
    save_backup: Callable[[Backup], Path]

    def propose(self, session: Session) -> Proposal[Planned]:
        planned = gather_and_plan_upgrade(session, session.wanted, self.image or session.fleet.store.image)
        return _make_proposal(planned, "The store's servers restart one after the other.")

    def apply(
        self, session: Session, proposal: Proposal[Planned], confirm: Confirm
    ) -> Applied[StoreState | None]:
        return _apply_server_plan(session, proposal.details, self.save_backup)


@frozen
class RecoverQuorum(ServerOperation):
    """Let the server of ``survivor`` continue alone in a store that has lost its quorum."""

    survivor: str

    def propose(self, session: Session) -> Proposal[Planned]:
        statement = f"The server of {self.survivor} continues alone. What only the others had is lost."
        return _make_proposal(make_recovery(session, session.wanted, self.survivor), statement)


@frozen
class RecoverStore(Operation[Planned | None, StoreState]):
    """Recover the quorum from ``survivor`` if it is lost, and add servers until there are enough."""

    survivor: str

    def propose(self, session: Session) -> Proposal[Planned | None]:
        if gather_servers(session)[1].leader:
            return _propose_next_server(session)
        recovery = RecoverQuorum(self.survivor).propose(session)
        return Proposal(recovery.plan, recovery.details, recovery.statement, recovery.findings)

    def apply(
        self, session: Session, proposal: Proposal[Planned | None], confirm: Confirm
    ) -> Applied[StoreState]:
        applied = Plan()
        while proposal.plan:
            changes.apply_plan(session, proposal.plan)
            applied = Plan(applied.stages + proposal.plan.stages)
            proposal = _propose_next_server(session)
            for finding in proposal.findings:
                session.progress(finding.where, finding.line)
            confirm(proposal.plan, proposal.statement)
        return Applied(applied, gather_store_state(session))

    def prove(self, session: Session, applied: Applied[StoreState]) -> Matrix:
        return changes.proven(session, gather_facts(session))


def _propose_next_server(session: Session) -> Proposal[Planned | None]:
    """Propose one more server on the best host, or nothing if the store has enough."""
    cluster = gather_servers(session)[1]
    if len(cluster.servers) >= wanted_servers(session.wanted):
        return Proposal(Plan(), None)
    planned = plan_change(session, session.wanted, AddServers())
    added = ", ".join(name for name in planned.after if not cluster.of(name))
    return Proposal(planned.plan, planned, f"One more host gets a server: {added}.", planned.findings)


def _make_proposal(planned: Planned, statement: str) -> Proposal[Planned]:
    # Containers notice nothing of the servers, unless their engines restart.
    restarts = any(isinstance(step, RestartEngine) for step in planned.plan.steps)
    aftercare = USUAL_AFTERCARE if restarts else NO_AFTERCARE
    return Proposal(planned.plan, planned, statement, planned.findings, aftercare=aftercare)


def _apply_server_plan(
    session: Session, planned: Planned, save_backup: Callable[[Backup], Path] | None = None
) -> Applied[StoreState | None]:
    if not planned.plan:
        return Applied(planned.plan, None)
    _, state = carry_out(session, planned, save_backup)
    return Applied(planned.plan, state)
