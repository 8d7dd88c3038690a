"""`fab store-restore`: restore a backup, then repair what has changed since."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from overweave.backends.cluster_store.connection import consul_client, store_client
from overweave.backends.cluster_store.rebuild.rebuild import write_lost_records
from overweave.core.errors import FleetError, Refused, UsageError, refuse
from overweave.core.findings import Finding, refusals
from overweave.core.frozen import frozen
from overweave.overlay import changes
from overweave.overlay.doctor import examine
from overweave.overlay.doctor import repair as doctor_repair
from overweave.overlay.doctor.fault import Checkup
from overweave.overlay.doctor.repair import Repair
from overweave.overlay.gather import gather_facts
from overweave.overlay.proof.matrix import Matrix
from overweave.overlay.session import Session
from overweave.remote.apply.fleet_context import Done
from overweave.remote.facts.store import consul as store_facts
from overweave.remote.steps import Plan

from . import restore_plan
from .format import Backup
from .save import apply_after_backup


@frozen
class Restored:
    """``before`` is the backup from before the restore, None if the store did not answer. ``repair`` is what
    was repaired after the restore, and ``matrix`` the proof."""

    plan: Plan
    done: Done
    before: Path | None
    repair: Repair
    matrix: Matrix

    @property
    def whole(self) -> bool:
        return not self.matrix.failed and self.repair.after.healthy


def make_restore(session: Session, backup: Backup, *, force: bool = False) -> tuple[list[Finding], Plan]:
    """The plan of a restore, and findings that the user should know first. Changes nothing.

    Raises `Refused`, or `FleetError` with several of them, for everything that prevents it.
    """
    if session.fleet.store.external:
        raise Refused(
            f"the Consul at {session.fleet.store.place} is an external one, and has more than this overlay",
            hint="whoever runs it can use `consul snapshot restore`; to write only lost records of overlays, "
            "run `fab store-rebuild`",
        )
    live = examine.gather_all(session)
    running = ""
    if live.facts.led_store and not session.fleet.store.in_etcd:
        running = store_facts.agent(consul_client(session)).version
    findings = restore_plan.findings(live, backup.about, running)
    refuse(refusals(f for f in findings if not (force and f.check in restore_plan.FORCIBLE)))
    return findings, restore_plan.plan(live, backup)


def restore_backup(
    session: Session, plan: Plan, keep: Callable[[Backup], Path], show: Callable[[Checkup, Plan], None]
) -> Restored:
    """Carry out a restore, then repair what has joined or left since the backup, as far as nothing has to
    stop for it, and prove the overlay.

    ``keep`` saves a backup of the current store and returns its path; ``show`` is the one of `repair.repair`.
    """
    done, before = apply_after_backup(session, plan, keep if store_client(session).leader() else None)
    context = changes.step_context(session)
    session.progress("", "adding records of containers that joined after the backup")
    try:
        write_lost_records(session, context, lambda plan: False)
    except (Refused, FleetError) as e:
        # The checkup that follows names the containers without a record.
        session.progress("", f"some containers that joined after the backup get no record: {e.message}")
    repair = doctor_repair.repair(session, context, show, _nothing_stops)
    if repair.failed:
        raise repair.failed
    return Restored(plan, done, before, repair, changes.proven(session, gather_facts(session)))


def _nothing_stops(plan: Plan) -> bool:
    raise UsageError(
        "some repairs would briefly stop something, and are left undone", hint="run `fab repair` for them"
    )
