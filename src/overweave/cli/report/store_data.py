"""The store for ``--json``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from overweave.backends.cluster_store.backup.format import About
from overweave.backends.cluster_store.backup.restore import Restored
from overweave.backends.cluster_store.servers.run import Planned
from overweave.backends.cluster_store.store_status import StoreState
from overweave.core.findings import Finding
from overweave.remote.facts.store.backups import StoredBackup
from overweave.remote.steps import Plan

from . import data
from .serialise import Data, all_keys, report


def state(result: StoreState) -> Data:
    """``last_contact`` is in seconds. It is null if there was none, and for etcd, which does not report it;
    for the leader it means nothing. ``host`` of a certificate is "" for the CA, and ``ends`` is null
    if no certificate works."""
    return report("store-status", healthy=result.healthy, **all_keys(result))


def backup(about: About, path: str) -> Data:
    return report("store-backup", file=path, **all_keys(about))


def backups(by_host: Mapping[str, Sequence[StoredBackup]], folder: str) -> Data:
    """``index`` is raft's. ``size`` is in bytes, null if unknown."""
    listed = [{"host": host, **all_keys(kept)} for host, backups in by_host.items() for kept in backups]
    return report("store-backups", folder=folder, backups=listed)


def restore_plan(about: About, path: str, findings: Sequence[Finding], planned: Plan) -> Data:
    return data.plan(planned, backup=backup(about, path), findings=findings)


def restored(about: About, path: str, result: Restored, seconds: float) -> Data:
    """``before`` is the file with the previous store, null if that store did not answer."""
    repair = result.repair
    return report(
        "store-restore",
        healthy=result.whole,
        seconds=seconds,
        backup=backup(about, path),
        before=result.before and str(result.before),
        stages=result.plan.stages,
        repair=data.repair(repair.before, repair.plan, repair.done, repair.after, repair.after.seconds),
        proof=result.matrix,
    )


def changed(
    task: str, planned: Planned, after: StoreState | None = None, seconds: float | None = None
) -> Data:
    """A change of the store's servers. ``inventory`` is what to write there, "" for nothing. ``store`` is the
    state after the change, null if nothing was done."""
    return report(
        task,
        empty=not planned.plan,
        findings=planned.findings,
        stages=planned.plan.stages,
        inventory=planned.needs,
        store=after and state(after),
        seconds=seconds,
    )
