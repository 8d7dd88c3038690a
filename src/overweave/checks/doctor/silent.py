"""Hosts that could not be asked at all."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from overweave.core.errors import EngineSilent
from overweave.core.findings import Finding, Outage, error
from overweave.core.not_asked import UnreachableHosts, advise_on_removal
from overweave.fleet.fault import Fault, fold_fault_effects
from overweave.network.engines.needs import EngineWaiting

LEADER_CHECK, BACKUPS_CHECK = "store.leader", "store.backups"
UNLISTED_ENGINE_CHECKS = ("nodes.strangers", "endpoints.unseen", "swarm.others")
"""These checks would take an engine that was not asked for one that is missing in the inventory."""


def report_silent_hosts(missing: UnreachableHosts, control_plane: Sequence[str] = ()) -> tuple[Finding, ...]:
    """Return an error for each host that could not be asked. ``control_plane`` names the managers, or the
    servers of the store."""
    matters = "the state of its engine and its containers is unknown"
    findings = []
    for host, why, fix in missing.list_reasons():
        finding = error("host.silent", f"it was not asked: {why}", matters=matters, fix=fix, host=host)
        match missing.errors[host]:
            case EngineWaiting(finding=cause):
                findings.append(cause)
            case EngineSilent():
                findings.append(mark_as_control_effect(finding, control_plane))
            case _:
                findings.append(finding)
    return tuple(findings)


def mark_as_control_effect(finding: Finding, control_plane: Sequence[str]) -> Finding:
    """Mark the finding about a hanging engine as a possible effect of a control plane outage. The engine may
    only be waiting for its managers or its store."""
    return replace(finding.about(control_plane), breaks=Outage(0), follows=Outage.CONTROL)


def add_silent_host_faults(
    faults: Iterable[Fault], missing: UnreachableHosts, control_plane: Sequence[str] = ()
) -> tuple[Fault, ...]:
    """Return the faults with one added for each host that did not answer.

    An endpoint that seems left over from a lost host most likely belongs to such a host, so faults of that
    kind are dropped unless all hosts answer.
    """
    if not missing:
        return tuple(faults)
    other_faults = [
        fault
        for fault in faults
        if fault.finding.check not in UNLISTED_ENGINE_CHECKS
        and not any(step.remedy.gone for step in fault.remedies)
    ]
    if missing.store and any(fault.finding.check == LEADER_CHECK for fault in other_faults):
        other_faults = [
            _advise_restoring_servers(fault, missing)
            for fault in other_faults
            if fault.finding.check != BACKUPS_CHECK
        ]
    silent = (_add_remove_host_hint(f, missing) for f in report_silent_hosts(missing, control_plane))
    return fold_fault_effects((*silent, *other_faults))


def _advise_restoring_servers(fault: Fault, missing: UnreachableHosts) -> Fault:
    """Replace the fix for a leaderless store with the advice to bring back its silent servers, so that nobody
    creates a new store elsewhere."""
    if fault.finding.check != LEADER_CHECK:
        return fault
    fix = f"bring back {' and '.join(missing.store)}: servers of the store are there"
    return Fault(replace(fault.finding, fix=fix))


def _add_remove_host_hint(finding: Finding, missing: UnreachableHosts) -> Fault:
    """Turn the finding about a host into a fault, whose fix suggests its removal if nothing answers there."""
    if not (command := advise_on_removal(finding.host, missing.errors[finding.host])):
        return Fault(finding)
    separator = "" if finding.fix.endswith("?") else ";"
    return Fault(replace(finding, fix=f"{finding.fix}{separator} if it won't come back: {command}"))
