"""The store for ``--json``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

from overweave.backends.cluster_store.backup.format import About
from overweave.backends.cluster_store.store_status import StoreState
from overweave.core.findings import Finding
from overweave.overlay.proof.matrix import Matrix
from overweave.remote.audit import stamp
from overweave.remote.facts.store.backups import Kept
from overweave.remote.steps import Plan

from . import data
from .data import VERSION


def state(result: StoreState) -> dict[str, Any]:
    """``last_contact`` is in seconds. It is null if there was none, and for etcd, which does not report it;
    for the leader it means nothing. ``host`` of a certificate is "" for the CA, and ``ends`` is null
    if no certificate works."""
    report_data = asdict(result)
    for certificate in report_data["certificates"]:
        certificate["ends"] = certificate["ends"] and stamp(certificate["ends"])
    return {"version": VERSION, "kind": "store-status", "healthy": result.healthy, **report_data}


def backup(about: About, path: str) -> dict[str, Any]:
    report_data = asdict(about) | {"made": stamp(about.made)}
    return {"version": VERSION, "kind": "store-backup", "file": path, **report_data}


def backups(by_host: Mapping[str, Sequence[Kept]], folder: str) -> dict[str, Any]:
    """``index`` is raft's. ``size`` is in bytes, null if unknown."""
    listed = [
        {"host": host, **asdict(kept), "made": stamp(kept.made)}
        for host, backups in by_host.items()
        for kept in backups
    ]
    return {"version": VERSION, "kind": "store-backups", "folder": folder, "backups": listed}


def restore_plan(about: About, path: str, findings: Sequence[Finding], planned: Plan) -> dict[str, Any]:
    return data.plan(planned) | {
        "backup": backup(about, path),
        "findings": [data.finding(f) for f in findings],
    }


def restored(
    about: About,
    path: str,
    before: str | None,
    planned: Plan,
    repair: Mapping[str, Any],
    proof: Matrix,
    *,
    healthy: bool,
    seconds: float,
) -> dict[str, Any]:
    """``before`` is the file with the previous store, null if that store did not answer. ``repair`` is what
    `data.repair` returns."""
    return {
        "version": VERSION,
        "kind": "store-restore",
        "healthy": healthy,
        "seconds": round(seconds, 3),
        "backup": backup(about, path),
        "before": before,
        "stages": data.plan(planned)["stages"],
        "repair": dict(repair),
        "proof": data.matrix(proof),
    }


def changed(
    task: str,
    findings: Sequence[Finding],
    planned: Plan,
    needs: str,
    *,
    after: StoreState | None = None,
    seconds: float | None = None,
) -> dict[str, Any]:
    """A change of the store's servers by one of the tasks. ``needs`` is what to write into the inventory, ""
    for nothing. ``store`` is the state after the change, null if nothing was done."""
    return {
        "version": VERSION,
        "kind": task,
        "empty": not planned,
        "findings": [data.finding(f) for f in findings],
        "stages": data.plan(planned)["stages"],
        "inventory": needs,
        "store": None if after is None else state(after),
        "seconds": None if seconds is None else round(seconds, 3),
    }
