"""Runs an operation: plan, show, ask, apply, follow up, prove, visit. Every change to the fleet goes through
here."""

from __future__ import annotations

from dataclasses import replace
from typing import Generic, Protocol

from overweave.fleet.session import Session
from overweave.remote.steps import Plan

from .aftercare import SiteVisits, follow_up
from .member_guard import MemberGuard
from .model import Details, Operation, Outcome, Proposal, Result
from .questions import Consent, Question, SeenSteps


class Dialogue(Protocol[Details]):
    """The user's side of a run."""

    def show_proposal(self, proposal: Proposal[Details], new: Plan) -> None:
        """Show what is about to run, or what a dry run has found. A run may propose more than once, so
        ``new`` has the steps that no earlier call had."""

    def show_further_steps(self, plan: Plan) -> None:
        """Show steps that could only be planned on the way."""

    def ask(self, question: Question) -> bool:
        """Have a question confirmed, and return whether a person had to answer. Raises `UsageError` unless
        the answer is yes."""


class Unattended(Generic[Details]):
    """The `Dialogue` of what needs no consent of its own, such as the way back from a failure."""

    def show_proposal(self, proposal: Proposal[Details], new: Plan) -> None:
        """Show nothing."""

    def show_further_steps(self, plan: Plan) -> None:
        """Show nothing."""

    def ask(self, question: Question) -> bool:
        return False


def run_operation(
    session: Session, operation: Operation[Details, Result], dialogue: Dialogue[Details]
) -> Outcome[Details, Result] | None:
    """Carry out an operation. A dry run only shows the proposal, and returns None."""
    proposal = operation.propose(session)
    guard = MemberGuard(session)
    if session.is_dry_run:
        plan = guard.add_waits(proposal.plan)
        dialogue.show_proposal(replace(proposal, plan=plan), plan)
        _raise_refusal(proposal)
        return None
    approval = _Approval(dialogue, guard)
    while approval.confirm_proposal(proposal):
        # The hosts may have changed while the user was thinking.
        proposal = operation.propose(session)
    visits = SiteVisits(session, proposal.aftercare)
    with session.preceding_each_plan(approval.admit), session.preceding_each_plan(visits.visit_before):
        visits.visit_before(proposal.plan)
        applied = operation.apply(session, proposal, approval)
    remaining = session
    if applied.remaining is not None:
        remaining = session.with_fleet(session.fleet.only(applied.remaining))
    if proposal.aftercare.translates:
        follow_up(remaining, applied.plan)
    proof = operation.prove(session, applied)
    findings = () if proof and proof.failed else visits.judge_sites(remaining)
    return Outcome(proposal, applied, proof, findings)


def _raise_refusal(proposal: Proposal[Details]) -> None:
    if proposal.refusal:
        raise proposal.refusal


class _Approval(Generic[Details]):
    """The `Confirm` of a run. It shows each step once, and asks once about one thing."""

    def __init__(self, dialogue: Dialogue[Details], guard: MemberGuard) -> None:
        self._dialogue = dialogue
        self._guard = guard
        self._shown = SeenSteps()
        self._consent = Consent(dialogue.ask)

    def confirm_proposal(self, proposal: Proposal[Details]) -> bool:
        _raise_refusal(proposal)
        proposal = replace(proposal, plan=self._guard.add_waits(proposal.plan))
        new = self._shown.take_new(proposal.plan)
        self._dialogue.show_proposal(proposal, new)
        if not proposal.plan:
            return False
        if any(step.destructive for step in new.steps):
            self._consent.withdraw(proposal.statement)
        if proposal.is_requested:
            self._consent.take_for_granted(proposal.plan)
        return self._consent.require(proposal.plan, proposal.statement)

    def __call__(self, plan: Plan, statement: str = "") -> bool:
        return self._confirm_further_plan(self._guard.add_waits(plan), statement)

    def _confirm_further_plan(self, plan: Plan, statement: str = "") -> bool:
        if new := self._shown.take_new(plan):
            self._dialogue.show_further_steps(new)
        return bool(plan) and self._consent.require(plan, statement)

    def admit(self, plan: Plan) -> Plan:
        """Ask before any plan that would disturb more than the user has confirmed. Return it with the waits
        for the fellows of the members that it stops."""
        guarded = self._guard.add_waits(plan)
        if self._consent.find_open_question(guarded):
            self._confirm_further_plan(guarded)
        return guarded
