"""The store for ``--json``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from overweave.backends.cluster_store.backup.format import BackupMetadata
from overweave.backends.cluster_store.backup.restore import RestoreResult
from overweave.backends.cluster_store.facts.backups import StoredBackup
from overweave.backends.cluster_store.servers.run import Planned
from overweave.backends.cluster_store.store_status import StoreState
from overweave.checks.proof.matrix import Matrix
from overweave.core.findings import Finding
from overweave.remote.steps import Plan

from . import data
from .serialise import JsonObject, build_json_report, dataclass_to_json


def store_status_to_json(result: StoreState) -> JsonObject:
    """Return the JSON report of `overweave store-status`. Some of its keys have special values:

    - A server's ``last_contact`` is in seconds, and meaningless for the leader. It is null if there was no
      contact, and for etcd, which does not report it.
    - A certificate's ``host`` is "" for the CA.
    - A certificate's ``ends`` is its expiry time, or null if no certificate works.
    """
    return build_json_report("store-status", healthy=result.healthy, **dataclass_to_json(result))


def backup_to_json(metadata: BackupMetadata, path: str) -> JsonObject:
    return build_json_report("store-backup", file=path, **dataclass_to_json(metadata))


def backup_list_to_json(by_host: Mapping[str, Sequence[StoredBackup]], folder: str) -> JsonObject:
    """Return the JSON report of the cluster store backups in each host's ``folder``.

    In each entry, ``index`` is the Raft index, and ``size`` is in bytes, or null if unknown.
    """
    listed = [
        {"host": host, **dataclass_to_json(stored)} for host, backups in by_host.items() for stored in backups
    ]
    return build_json_report("store-backups", folder=folder, backups=listed)


def restore_plan_to_json(
    metadata: BackupMetadata, path: str, findings: Sequence[Finding], planned: Plan
) -> JsonObject:
    return data.plan(planned, backup=backup_to_json(metadata, path), findings=findings)


def restore_result_to_json(
    metadata: BackupMetadata, path: str, result: RestoreResult, proof: Matrix, seconds: float
) -> JsonObject:
    """Return the JSON report of a finished restore of the store.

    Its key ``before`` names the backup taken before the restore, or is null if the store did not answer.
    """
    repair = result.repair
    return build_json_report(
        "store-restore",
        healthy=repair.after.healthy and not proof.failed,
        seconds=seconds,
        backup=backup_to_json(metadata, path),
        before=result.before and str(result.before),
        stages=result.plan.stages,
        repair=data.repair_to_json(
            repair.before, repair.plan, repair.done, repair.after, repair.after.seconds
        ),
        proof=proof,
    )


def server_change_to_json(
    task: str, planned: Planned, after: StoreState | None = None, seconds: float | None = None
) -> JsonObject:
    """Return the JSON report of a ``task`` that changes the cluster store's servers.

    The key ``inventory`` says what the user must write into the inventory; "" for nothing. The key
    ``store`` has the store's state ``after`` the change, or null if nothing was done.
    """
    return build_json_report(
        task,
        empty=not planned.plan,
        findings=planned.findings,
        stages=planned.plan.stages,
        inventory=planned.needs,
        store=after and store_status_to_json(after),
        seconds=seconds,
    )
