"""The operations on the store's data: rebuild it from what the hosts know, or restore it from a backup."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from overweave.backends.cluster_store.backup import restore
from overweave.backends.cluster_store.backup.format import Backup
from overweave.backends.cluster_store.rebuild.rebuild import gather_and_plan_rebuild, write_lost_records
from overweave.checks.gather import gather_facts
from overweave.checks.proof.matrix import Matrix
from overweave.core.frozen import frozen
from overweave.deploy import changes
from overweave.fleet.fault import Checkup
from overweave.fleet.session import Session
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan

from .model import Applied, Confirm, Operation, Proposal

REBUILD_STATEMENT = "This will be written to the store."


@frozen
class RebuildStore(Operation[None, None]):
    """Write the records that the store has lost, from what the hosts know."""

    def propose(self, session: Session) -> Proposal[None]:
        return Proposal(gather_and_plan_rebuild(session), None, REBUILD_STATEMENT)

    def apply(self, session: Session, proposal: Proposal[None], confirm: Confirm) -> Applied[None]:
        written = write_lost_records(session, proposal.plan, lambda plan: confirm(plan, REBUILD_STATEMENT))
        if written:
            session.progress("", "the store has all its records again")
        return Applied(written, None)

    def prove(self, session: Session, applied: Applied[None]) -> Matrix | None:
        if applied.plan and _has_network_on_all_hosts(session.found):
            return changes.proven(session, session.found)
        return None


def _has_network_on_all_hosts(facts: FleetFacts) -> bool:
    """Return whether Docker lists the fleet's main network on every host."""
    engines = [host.engine for host in facts.hosts.values()]
    return all(isinstance(engine, Engine) and engine.network(facts.fleet.network.name) for engine in engines)


@frozen
class RestoreStore(Operation[None, restore.RestoreResult]):
    """Replace the store's data by ``backup``, and repair what has changed since.

    - ``save_backup``: gets a backup of the present data first, and returns its path.
    - ``show_repair``: gets the faults that the restore has left, with each plan that repairs them.
    - ``force``: allows losing unused networks, and a backup from other hosts.
    """

    backup: Backup
    save_backup: Callable[[Backup], Path]
    show_repair: Callable[[Checkup, Plan], None]
    force: bool = False

    def propose(self, session: Session) -> Proposal[None]:
        findings, plan = restore.prepare_store_restore(session, self.backup, force=self.force)
        statement = f"This replaces all data of the store by the backup {self.backup.about.summary}."
        return Proposal(plan, None, statement, findings)

    def apply(
        self, session: Session, proposal: Proposal[None], confirm: Confirm
    ) -> Applied[restore.RestoreResult]:
        result = restore.restore_backup(session, proposal.plan, self.save_backup, self.show_repair)
        return Applied(proposal.plan, result)

    def prove(self, session: Session, applied: Applied[restore.RestoreResult]) -> Matrix:
        return changes.proven(session, gather_facts(session))
