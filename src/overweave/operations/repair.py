"""The repair of what `doctor` finds: `repair`."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace

from overweave.checks.doctor.plan import find_rejoining_host, split_by_interruption
from overweave.checks.doctor.repair import RepairOutcome, examine_and_plan, repair
from overweave.core.frozen import frozen
from overweave.core.wording import join_first_items
from overweave.deploy.changes import step_context
from overweave.deploy.network_repair import add_network_remedies, prove_restored_networks
from overweave.fleet.fault import Checkup
from overweave.fleet.session import Session
from overweave.projects.check.placements import add_address_faults, add_service_faults
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, Stage, Step

from .model import NO_AFTERCARE, Applied, Confirm, Operation, Proposal
from .questions import make_question


@frozen
class Diagnosis:
    """What is wrong, and the whole plan against it."""

    checkup: Checkup
    plan: Plan


@frozen
class Repair(Operation[Diagnosis, RepairOutcome]):
    """Fix faults in rounds, the harmless steps first.

    Only those are proposed, so that they run unasked, and stay after a no to the rest. There is no aftercare:
    each round mends the translations, and the last checkup judges the sites.

    - ``find_gone``: returns the addresses of the hosts that are lost for good.
    - ``show_checkup``: shows the faults that further steps are for.
    """

    find_gone: Callable[[Checkup], Collection[str]] = lambda checkup: ()
    show_checkup: Callable[[Checkup], object] = lambda checkup: None

    def propose(self, session: Session) -> Proposal[Diagnosis]:
        checkup, plan = examine_and_plan(session, self.find_gone, _complete_checkup)
        harmless, _ = split_by_interruption(plan)
        if session.is_dry_run:
            checkup = add_service_faults(session, checkup)
        return Proposal(harmless, Diagnosis(checkup, plan), aftercare=NO_AFTERCARE)

    def apply(
        self, session: Session, proposal: Proposal[Diagnosis], confirm: Confirm
    ) -> Applied[RepairOutcome]:
        first = proposal.details

        def show_round(checkup: Checkup, plan: Plan) -> None:
            """Show the faults and their harmless steps, unless the proposal has. The rest comes with its
            question."""
            if not (proposal.plan and checkup is first.checkup):
                self.show_checkup(checkup)
                confirm(split_by_interruption(plan)[0])

        result = repair(
            session,
            step_context(session),
            show_round,
            lambda plan: confirm(plan, describe_repair(plan)),
            self.find_gone,
            _complete_checkup,
            first=(first.checkup, first.plan),
        )
        result = prove_restored_networks(session, result)
        if not result.failed:
            after = add_service_faults(session, result.after, is_patient=bool(result.done.steps))
            result = replace(result, before=result.before if result.done.steps else after, after=after)
        return Applied(result.plan, result)


def _complete_checkup(session: Session, facts: FleetFacts, checkup: Checkup) -> Checkup:
    """Add the faults and the steps that only the layers above the doctor know."""
    return add_address_faults(session, add_network_remedies(session, facts, checkup))


def describe_repair(plan: Plan) -> str:
    """Return the statement before the interrupting part of a repair. It has the steps that need a yes though
    they disturb no container, such as the restart of an idle engine."""
    if host := find_rejoining_host(plan):
        return f"This changes the node of {host} in the swarm, and the networks of its containers."
    steps = [f"{s} on {s.host}" for s in plan.steps if s.remedy.interrupts and not _disturbs_containers(s)]
    return f"Next: {join_first_items(steps, 5)}." if steps else ""


def _disturbs_containers(step: Step) -> bool:
    return bool(make_question(Plan((Stage("", (step,)),))))
