"""`overweave store-restore`: restore a backup, then repair what has changed since."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from overweave.backends.cluster_store.connection import make_consul_client, make_store_client
from overweave.backends.cluster_store.facts import consul as store_facts
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.rebuild.rebuild import gather_and_plan_rebuild, write_lost_records
from overweave.checks.doctor import examine
from overweave.checks.doctor import repair as doctor_repair
from overweave.checks.doctor.repair import RepairOutcome
from overweave.core.errors import FleetError, Refused, UsageError, raise_refusals
from overweave.core.findings import Finding, findings_to_refusals
from overweave.core.frozen import frozen
from overweave.deploy import changes
from overweave.fleet.fault import Checkup
from overweave.fleet.session import Session
from overweave.remote.apply.fleet_context import Done
from overweave.remote.steps import Plan

from . import restore_plan
from .format import Backup
from .save import apply_after_backup


@frozen
class RestoreResult:
    """The result of restoring the cluster store from a backup.

    - ``before``: the backup file of the state before the restore; None if the store did not answer.
    - ``repair``: what was repaired after the restore.
    """

    plan: Plan
    done: Done
    before: Path | None
    repair: RepairOutcome


def prepare_store_restore(
    session: Session, backup: Backup, *, force: bool = False
) -> tuple[list[Finding], Plan]:
    """Check and plan a restore, and return the findings that the user should see first, with the plan.
    Changes nothing.

    Raises `Refused`, or `FleetError` with several refusals, for everything that prevents the restore.

    ``force`` allows losing unused networks, and restoring a backup from other hosts.
    """
    if session.fleet.store.external:
        raise Refused(
            f"the Consul at {session.fleet.store.external_endpoint} is an external one, "
            "and has more than this overlay",
            hint="whoever runs it can use `consul snapshot restore`; to write only lost records of overlays, "
            "run `overweave store-rebuild`",
        )
    live = examine.gather_live_state(session)
    running_version = ""
    if live.facts.part(ClusterFacts).led_store and not session.fleet.store.is_etcd:
        running_version = store_facts.fetch_agent_info(make_consul_client(session)).version
    findings = restore_plan.check_restore_preconditions(live, backup.about, running_version)
    raise_refusals(
        findings_to_refusals(f for f in findings if not (force and f.check in restore_plan.FORCIBLE_CHECKS))
    )
    return findings, restore_plan.plan_store_restore(live, backup)


def restore_backup(
    session: Session,
    plan: Plan,
    save_backup: Callable[[Backup], Path],
    show_repair_plan: Callable[[Checkup, Plan], None],
) -> RestoreResult:
    """Apply a plan that restores the cluster store, and repair the entries of containers that joined or left
    since the backup. Repairs that would cause downtime are not made.

    ``save_backup`` first saves a backup of the current store, if that has a leader, and returns its path.
    ``show_repair_plan`` displays each repair plan.
    """
    done, before = apply_after_backup(
        session, plan, save_backup if make_store_client(session).leader() else None
    )
    context = changes.step_context(session)
    session.progress("", "adding records of containers that joined after the backup")
    try:
        write_lost_records(session, gather_and_plan_rebuild(session))
    except (Refused, FleetError) as e:
        # The checkup that follows names the containers without a record.
        session.progress("", f"some containers that joined after the backup get no record: {e.message}")
    repair = doctor_repair.repair(session, context, show_repair_plan, _refuse_disruptive_repairs)
    if repair.failed:
        raise repair.failed
    return RestoreResult(plan, done, before, repair)


def _refuse_disruptive_repairs(plan: Plan) -> bool:
    """Always raise `UsageError`. This is the confirmation callback for repairs that would cause brief
    downtime, which a restore must not make."""
    raise UsageError(
        "some repairs would briefly stop something, and are left undone",
        hint="run `overweave repair` for them",
    )
