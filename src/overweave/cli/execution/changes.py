"""What the tasks that change projects share: their options, the questions to the user, and the report."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from rich.console import Group
from rich.text import Text

from overweave.cli.report.serialise import build_json_report
from overweave.cli.report.stranded import describe_stranded
from overweave.core.errors import FleetError, Refused, UsageError
from overweave.inventory.compose.read import read_project_name
from overweave.operations.questions import Question
from overweave.operations.run import run_operation
from overweave.projects.change.kinds import Survey
from overweave.projects.change.model import Change, Instructions
from overweave.projects.releases.advice import advise_on_catching_up
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import States, survey_drains, survey_project
from overweave.remote.steps import Plan
from overweave.remote.steps.packages import list_docker_install_hosts

from .copies import explain_copies
from .holds import list_ended_holds, report_holds_on_failure
from .operations import ask_question
from .options import CHANGING, exit_unless
from .plan_warnings import announce_warnings, list_move_warnings, render_warnings
from .projects import UPDATE_HELP, Selection, choose_sources
from .runner import TaskRun
from .session import describe_current_run

if TYPE_CHECKING:
    from collections.abc import Mapping

    from overweave.core.findings import Finding
    from overweave.operations.change import ChangeResult, PlannedChange
    from overweave.operations.model import Outcome, Proposal
    from overweave.projects.change.plan import ChangePlan

CHANGE_OPTIONS = CHANGING.plus("skip_unreachable", "risk_quorum")
INSTRUCTIONS = Instructions()
INSTRUCTION_HELP = UPDATE_HELP | {
    "place": "the hosts of a service, as in api=web1,web2 or PROJECT/api=web1; repeat it for more services",
    "remove-orphans": "remove the containers of services that are no longer active in the files",
    "move-data": "copy this service's data if it changes its host or its volume. It stops only for the last "
    "changes, and the source stays. Without a name: all such services",
    "use-data": "let this service go on with the data that lies on its host, such as a restored backup",
    "start-empty": "let this service start without the data that it had; a copy on its host is set aside. "
    "If the service only gets further hosts, these alone start empty",
    "members": "this service is a cluster, which replicates its data by itself; several with commas are one "
    "cluster. The hosts remember that",
    "no-members": "this service is no cluster, and each of its hosts is meant to have a separate copy of its "
    "data. The hosts remember that",
    "leave-data": "let services go on without the data that is not moved: with --place, only the services "
    "that it names and those tied to them",
    "replace-files": "give the hosts your version of this mounted file or folder, also where they have "
    "written "
    "their own; that is set aside",
    "delete-files": "take the files that you don't have out of this mounted path",
}


def survey_releases(run: TaskRun, projects: Mapping[str, States], selection: Selection) -> Survey:
    """Return what a change from the kept releases of these projects goes by."""
    session, sources = run.session, {}
    # Such a change needs no files. They only stand in for what the hosts have lost.
    with contextlib.suppress(UsageError):
        sources = {read_project_name(s): s for s in choose_sources(session.wanted, selection, warns=False)}
    away = [name for name in session.wanted.names if name not in session.fleet.names]
    return Survey(session.wanted, projects, sources, survey_drains(session), away)


def perform_change(run: TaskRun, change: Change) -> Outcome[PlannedChange, ChangeResult] | None:
    """Run a change with the user at hand. A dry run reports the plan, and returns None."""
    # Imported late: `up` does that while the hosts answer.
    from overweave.operations.change import read_change

    who = describe_current_run(run.options.task).who
    while True:
        try:
            with (
                report_holds_on_failure(run),
                read_change(run.session, change, who, describe_stranded) as operation,
            ):
                outcome = run_operation(run.session, operation, _ChangeDialogue(run))
            break
        except (Refused, FleetError) as e:
            change = explain_copies(change, e, may_ask=not (run.options.yes or run.options.dry_run))
    if outcome and run.skipped:
        run.comebacks.update(_list_comebacks(run, outcome.applied.result.planned))
    return outcome


class _ChangeDialogue:
    """The `Dialogue` of a change. It shows the first plan, and later ones only if they disturb containers,
    change the services' places, or were announced."""

    def __init__(self, run: TaskRun) -> None:
        self._run = run
        self._planned: ChangePlan | None = None
        self._places: object = None
        # The plan that installs Docker announces a second one.
        self._is_announced = False

    def show_proposal(self, proposal: Proposal[PlannedChange], new: Plan) -> None:
        from overweave.cli.report.projects import summarize_placements

        run, planned = self._run, proposal.details.whole
        self._planned, places = planned, [(project.places, project.notes) for project in planned.projects]
        if run.session.is_dry_run:
            report_plan(run, planned, proposal.plan, proposal.findings, self._list_warnings())
        elif planned.change.mark and not proposal.plan:
            return  # The report of a drain says that there is nothing to do.
        elif places == self._places:
            self.show_further_steps(new)
        else:
            is_first, self._places = self._places is None, places
            if is_first or new:
                self._show_steps(new)
            run.print(Group(summarize_placements(planned.projects), *_render_destination(planned)))
            announce_warnings(run, _list_notes(planned))

    def show_further_steps(self, plan: Plan) -> None:
        if any(self._is_announced or step.restarts or step.destructive for step in plan.steps):
            self._show_steps(plan)

    def ask(self, question: Question) -> bool:
        return ask_question(self._run, question)

    def _show_steps(self, plan: Plan) -> None:
        from overweave.cli.report.change_plan import render_applied_change

        self._run.print(render_applied_change(plan, self._run.session.fleet.names))
        announce_warnings(self._run, [*self._list_warnings(), *list_move_warnings(plan)])
        self._is_announced = bool(list_docker_install_hosts(plan.steps))

    def _list_warnings(self) -> list[Finding]:
        from overweave.projects.change.networks import list_warnings

        return list_warnings(self._planned, self._run.session.found) if self._planned else []


def _render_destination(planned: ChangePlan) -> list[Text]:
    way = planned.change.destination
    return [Text(f"{way.subject} returns to {way.goal}")] if way and planned.plan else []


def _list_notes(planned: ChangePlan) -> list[str]:
    from overweave.cli.report.projects import list_project_warnings

    return [*list_project_warnings(planned.projects), *planned.change.notes]


def _list_comebacks(run: TaskRun, planned: ChangePlan) -> dict[str, str]:
    """Return the command that brings each skipped host back."""
    histories = {p.name: find_history(survey_project(run.session, p.name)) for p in planned.projects}
    updates = dict.fromkeys(advise_on_catching_up(name, history) for name, history in histories.items())
    skipped = run.skipped.names if run.skipped and updates else ()
    return dict.fromkeys(skipped, " && ".join(updates)) | {
        host.name: shlex.join(("overweave", "add-host", host.name)) for host in planned.lost_hosts
    }


def report_plan(
    run: TaskRun,
    planned: ChangePlan,
    plan: Plan,
    findings: Sequence[Finding] = (),
    warnings: Sequence[Finding] = (),
) -> None:
    """Show what a change would do. Only the JSON report has the ``findings`` of preflight."""
    from overweave.cli.report import data
    from overweave.cli.report.change_plan import render_change_plan
    from overweave.cli.report.projects import placements_to_json, render_placements

    projects = planned.projects
    steps = render_change_plan(plan, run.session.fleet.names)
    all_warnings = render_warnings([*warnings, *list_move_warnings(plan), *_list_notes(planned)])
    run.show(
        Group(steps, *render_placements(projects), *_render_destination(planned), all_warnings),
        data.plan(plan, findings=(*findings, *warnings), placements=placements_to_json(projects)),
    )


def report_outcome(
    run: TaskRun,
    outcome: Outcome[PlannedChange, ChangeResult],
    kind: str,
    lines: Sequence[str] = (),
    **fields: Any,
) -> None:
    """Show what a change has done, followed by some ``lines``. The JSON report is of this ``kind``, and also
    has the ``fields``. Exits if the networks' proof has failed."""
    from overweave.cli.report import data, text
    from overweave.cli.report.check import check_data, check_text
    from overweave.cli.report.holds import ended_holds_to_json, render_ended_holds
    from overweave.cli.report.projects import placements_to_json, render_outcomes
    from overweave.cli.report.site_addresses import addresses_to_json, render_addresses, render_other_ports

    result, proof = outcome.applied.result, outcome.proof
    verdict, holds = result.verdict, list_ended_holds(run)
    visits = verdict.visits if verdict else {}
    report = build_json_report(
        kind,
        **fields,
        placements=placements_to_json(result.planned.projects),
        **data.applied_plan_to_json(outcome.applied.plan, proof, run.progress.seconds),
        outcomes=result.services,
        holds=ended_holds_to_json(holds),
        addresses=addresses_to_json(result.services, visits),
        check=verdict and check_data.verdict_to_json(verdict),
    )
    if proof and proof.failed:
        run.show(text.render_proof(proof), report)
        run.progress("", f"{proof.summary}; no service was started")
        exit_unless(False)
    shown = [check_text.summarize_verdict(verdict)] if verdict else []
    host_addresses = {host.name: host.access.address for host in run.session.wanted.hosts}
    addresses = (
        *render_other_ports(result.planned.projects, visits, host_addresses),
        *render_addresses(result.services, visits),
    )
    outcomes = (*render_outcomes(result.services), *render_ended_holds(holds))
    run.show(Group(*shown, *outcomes, *map(Text, lines), *addresses), report)
