"""Hosts that could not be asked at all."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.core.errors import EngineSilent
from overweave.core.findings import Finding, Outage, error
from overweave.core.not_asked import NotAsked

from .fault import Fault, folded
from .plan import steps_for_lost_hosts

LEADER, BACKUPS = "store.leader", "store.backups"
OF_STRANGERS = ("nodes.strangers", "endpoints.unseen")
"""These checks would take an engine that was not asked for one that is missing in the inventory."""


def silent(missing: NotAsked, control: Sequence[str] = ()) -> tuple[Finding, ...]:
    """An error for each of them. ``control``: the managers, or the servers of the store."""
    matters = "the state of its engine and its containers is unknown"
    findings = []
    for host, why, fix in missing.lines():
        finding = error("host.silent", f"it was not asked: {why}", matters=matters, fix=fix, host=host)
        findings.append(
            hanging(finding, control) if isinstance(missing.errors[host], EngineSilent) else finding
        )
    return tuple(findings)


def hanging(finding: Finding, control: Sequence[str]) -> Finding:
    """An engine that hangs may only be waiting for its managers or its store."""
    return replace(finding.about(control), breaks=Outage(0), follows=Outage.CONTROL)


def with_silent(faults: Iterable[Fault], missing: NotAsked, control: Sequence[str] = ()) -> tuple[Fault, ...]:
    """The silent hosts, then the faults of the others.

    An endpoint that seems left over from a lost host most likely belongs to a host that is silent now. Such
    faults count only when all hosts answer.
    """
    if not missing:
        return tuple(faults)
    others = [
        fault
        for fault in faults
        if fault.finding.check not in OF_STRANGERS and not steps_for_lost_hosts([fault])
    ]
    if missing.store and any(fault.finding.check == LEADER for fault in others):
        others = [_keeping_store(fault, missing) for fault in others if fault.finding.check != BACKUPS]
    return folded((*map(_with_removal, silent(missing, control)), *others))


def _keeping_store(fault: Fault, missing: NotAsked) -> Fault:
    """If the store's servers are silent, nobody should create a new store elsewhere."""
    if fault.finding.check != LEADER:
        return fault
    fix = f"bring back {' and '.join(missing.store)}: servers of the store are there"
    return Fault(replace(fault.finding, fix=fix))


def _with_removal(finding: Finding) -> Fault:
    end = "" if finding.fix.endswith("?") else ";"
    fix = f"{finding.fix}{end} if it won't come back: `fab remove-host {finding.host} --dead`"
    return Fault(replace(finding, fix=fix))
