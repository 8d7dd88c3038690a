"""Gives `overweave repair` the steps of a deployment that bring missing networks and anchors back."""

from __future__ import annotations

from dataclasses import replace

from overweave.checks.doctor.engines import DEPLOY_HINT
from overweave.checks.doctor.networks import report_gap
from overweave.checks.doctor.repair import RepairOutcome
from overweave.core.findings import error
from overweave.core.model import ANCHOR_LABEL
from overweave.fleet.fault import Checkup, Fault
from overweave.fleet.interface.lookup import backend_of
from overweave.fleet.network_gaps import GapKind, NetworkGap, find_network_gaps
from overweave.fleet.session import Session
from overweave.network.engines.images import provide_images
from overweave.network.planning.anchor import plan_anchors
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import CreateNetwork, RunContainer, Step

from .changes import prove_deployed_networks
from .declared.plan import reconcile_networks
from .declared.run import gather_network_state
from .declared.selection import NetworkSelection, add_selected_networks

EXISTING_NETWORKS = NetworkSelection(listed=False)


def add_network_remedies(session: Session, facts: FleetFacts, checkup: Checkup) -> Checkup:
    """Return the checkup with steps for each missing network and anchor. No other setting changes."""
    gaps = {
        report_gap(facts, gap): gap
        for gap in find_network_gaps(facts)
        if gap.kind in (GapKind.MISSING, GapKind.UNANCHORED)
    }
    if not gaps:
        return checkup
    planned = _plan_all_networks(session, facts)

    def add_steps(fault: Fault) -> Fault:
        if not (gap := gaps.get(fault.finding)):
            return fault
        if steps := [step for step in planned if _closes_gap(step, gap)]:
            return replace(fault, remedies=(*provide_images(facts.fleet, facts.hosts[gap.host]), *steps))
        return replace(fault, finding=replace(fault.finding, fix=DEPLOY_HINT))

    return replace(checkup, faults=tuple(map(add_steps, checkup.faults)))


def prove_restored_networks(session: Session, outcome: RepairOutcome) -> RepairOutcome:
    """Prove the networks that a successful repair has brought back, and add their failures to its faults."""
    names = {
        step.spec["Labels"][ANCHOR_LABEL] for step in outcome.done.steps if isinstance(step, RunContainer)
    }
    if not names or outcome.failed or not outcome.after.healthy:
        return outcome
    failures = (
        error(
            "proof.failed", f"network {name} is back, but its proof is red", fix="`overweave check` shows why"
        )
        for name, matrix in prove_deployed_networks(session, session.found, names).items()
        if matrix.failed
    )
    return replace(
        outcome, after=replace(outcome.after, faults=(*map(Fault, failures), *outcome.after.faults))
    )


def _plan_all_networks(session: Session, facts: FleetFacts) -> tuple[Step, ...]:
    """Plan to give all hosts the networks as the fleet has them, whatever the inventory says."""
    wanted, _ = add_selected_networks(facts, EXISTING_NETWORKS)
    on_hosts = gather_network_state(session, EXISTING_NETWORKS, facts).hosts
    further = reconcile_networks(wanted, on_hosts, selection=EXISTING_NETWORKS)
    return (
        *backend_of(facts.fleet).checks.plan_missing_main_network(facts),
        *plan_anchors(facts, already_removed=False, network_recreated=False),
        # A host whose agent has missed a change needs a deployment first.
        *(step for step in further.plan.steps if step.host not in further.reconfigured),
    )


def _closes_gap(step: Step, gap: NetworkGap) -> bool:
    if isinstance(step, RunContainer):
        return (step.host, step.spec["Labels"][ANCHOR_LABEL]) == (gap.host, gap.network)
    is_missing = gap.kind is GapKind.MISSING
    return (
        is_missing and isinstance(step, CreateNetwork) and (step.host, step.name) == (gap.host, gap.network)
    )
