"""Runs an operation with the user at hand: what a run shows before it changes the fleet, and how it asks."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Generic

from rich.console import Group, RenderableType

from overweave.cli.report.terminal import summarize
from overweave.core.errors import Refused
from overweave.core.findings import Severity
from overweave.core.frozen import frozen
from overweave.fleet.session import Session
from overweave.operations.model import Details, Operation, Outcome, Proposal, Result
from overweave.operations.questions import Effect, Question
from overweave.operations.run import run_operation
from overweave.remote.steps import Plan

from .plan_warnings import announce_warnings, list_move_warnings, render_warnings
from .runner import TaskRun
from .session import confirm

QUORUM_HINT = (
    "if members are away, name their hosts, and bring them back first; `--risk-quorum` goes on regardless"
)


def perform_operation(
    run: TaskRun,
    operation: Operation[Details, Result],
    render: Callable[[Proposal[Details]], RenderableType] | None = None,
    to_json: Callable[[Proposal[Details]], Mapping[str, Any]] | None = None,
    *,
    after_showing: Callable[[Proposal[Details]], object] = lambda proposal: None,
) -> Outcome[Details, Result] | None:
    """Run an operation, and return its outcome for the task to report.

    A dry run reports the proposal, and returns None. ``render`` and ``to_json`` replace the usual forms of a
    proposal. ``after_showing`` may add to it on stderr, or give a dry run an exit code. A site that the
    operation has broken ends the run red, after the task's report.
    """
    run.conclude_visits()
    dialogue = _TaskDialogue(
        run, render or partial(render_proposal, run), to_json or proposal_to_json, after_showing
    )
    outcome = run_operation(run.session, operation, dialogue)
    if outcome:
        run.site_findings.extend(outcome.findings)
    return outcome


def render_proposal(run: TaskRun, proposal: Proposal[Details]) -> RenderableType:
    """Render a proposal's findings and its plan."""
    return run.render_plan(proposal.plan, proposal.findings)


def summarize_proposal(run: TaskRun, proposal: Proposal[Details]) -> RenderableType:
    """Render a proposal that is about to run. Its summary has only the main steps of the plan."""
    from overweave.cli.report.change_plan import render_main_steps
    from overweave.cli.report.findings_text import render_findings

    steps = render_main_steps(proposal.plan, run.session.fleet.names)
    summary = Group(*render_findings(proposal.findings), steps)
    return summarize(render_proposal(run, proposal), summary)


def proposal_to_json(proposal: Proposal[Details]) -> Mapping[str, Any]:
    """Return the JSON report of a dry run."""
    from overweave.cli.report import data

    return data.plan(proposal.plan, **({"findings": proposal.findings} if proposal.findings else {}))


def render_brief_plan(session: Session, plan: Plan) -> RenderableType:
    """Render a plan that is about to run. Its summary has its size, and all that it stops or removes."""
    # Imported late: a run with nothing to do shows no plan.
    from overweave.cli.report.plan_text import render_applied_plan

    return render_applied_plan(plan, session.fleet.names)


def ask_question(run: TaskRun, question: Question) -> bool:
    """Have the user confirm a question, and return whether a person had to answer. Raises `UsageError` if
    the user declines, or can't be asked, and `Refused` for a risk that takes an option."""
    from overweave.cli.report import access, questions

    session, yes = run.session, run.options.yes
    if (risk := questions.format_quorum_risk(question)) and not run.options.risk_quorum:
        raise Refused(risk, hint=QUORUM_HINT)
    text = questions.format_question(question)
    if question.list_subjects(Effect.RESTART_WITH_ENGINE):
        from overweave.backends.choice import suggest_swarm_backend

        text = f"{text} {suggest_swarm_backend(session.wanted, session.found.hosts)}".rstrip()
    if question.list_subjects(Effect.ALLOW_ACCESS):
        widening = access.describe_widening(question.plan)
        if yes or not sys.stdin.isatty():
            # Scripts have always widened a policy without --yes.
            session.progress("", f"warning: {widening}")
        else:
            text = f"{widening} {text}".rstrip()
    otherwise = "what needs a yes was not changed" if session.admitted else "nothing was changed"
    return bool(text) and confirm(
        text, yes=yes, otherwise=otherwise, prompt=questions.format_short_prompt(question)
    )


@frozen
class _TaskDialogue(Generic[Details]):
    """The `Dialogue` of a task on the command line."""

    run: TaskRun
    render: Callable[[Proposal[Details]], RenderableType]
    to_json: Callable[[Proposal[Details]], Mapping[str, Any]]
    after_showing: Callable[[Proposal[Details]], object]

    def show_proposal(self, proposal: Proposal[Details], new: Plan) -> None:
        sentences = [*list_move_warnings(proposal.plan), *proposal.warnings]
        if self.run.session.is_dry_run:
            self.run.show(Group(self.render(proposal), render_warnings(sentences)), self.to_json(proposal))
            self.after_showing(proposal)
        elif new:
            warnings = [found for found in proposal.findings if found.severity is Severity.WARNING]
            rest = replace(proposal, findings=[found for found in proposal.findings if found not in warnings])
            self.run.print(self.render(rest))
            announce_warnings(self.run, [*warnings, *sentences])
            self.after_showing(rest)

    def show_further_steps(self, plan: Plan) -> None:
        self.run.print(render_brief_plan(self.run.session, plan))
        announce_warnings(self.run, list_move_warnings(plan))

    def ask(self, question: Question) -> bool:
        return ask_question(self.run, question)
