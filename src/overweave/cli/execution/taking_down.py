"""Runs `down`, and reports what goes and what stays."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.report import data as report_data
from overweave.cli.report.leaving.text import (
    leaving_to_json,
    render_next_steps,
    render_staying,
    render_warnings,
)
from overweave.cli.report.serialise import build_json_report
from overweave.core.printable import to_safe_line
from overweave.core.wording import format_size
from overweave.operations.down import PlannedDown, TakeDown
from overweave.operations.down_options import Removal
from overweave.operations.model import Proposal
from overweave.projects.daily.leaving import Leaving

from .operations import perform_operation
from .projects import Selection
from .runner import TaskRun
from .running_projects import find_projects


def take_down(run: TaskRun, selection: Selection, removal: Removal) -> None:
    if removal.volumes or removal.files:
        selection.require_names(run.session.fleet, "--volumes" if removal.volumes else "--files")
    survey = partial(find_projects, run, selection, guesses=False)
    operation = TakeDown(survey, tuple(selection.list_names(run.session.fleet)), removal)
    render = partial(_render_proposal, run)
    to_json = partial(_proposal_to_json, removal)
    if not (outcome := perform_operation(run, operation, render, to_json)):
        return
    plan = outcome.applied.plan
    if not (plan or removal.networks):
        run.show(render(outcome.proposal), to_json(outcome.proposal))
        return
    planned = outcome.proposal.details
    applied = report_data.applied_plan_to_json(plan, None, run.progress.seconds)
    run.show(
        Group(
            Text(f"removed {planned.removed}"), *_render_leavings(planned, render_staying, render_next_steps)
        ),
        build_json_report("down", **applied, **_leavings_to_json(removal, planned)),
    )


def _render_proposal(run: TaskRun, proposal: Proposal[PlannedDown]) -> RenderableType:
    """Render the plan and what stays, with the next steps if no other report follows."""
    lines = _render_leavings(proposal.details, render_staying, render_warnings)
    if run.session.is_dry_run or not proposal.plan:
        lines += _render_leavings(proposal.details, render_next_steps)
    return Group(run.render_plan(proposal.plan), *_render_volumes(proposal.details), *lines)


def _render_volumes(planned: PlannedDown) -> Iterator[Text]:
    for host, volumes in planned.volumes.items():
        for name, size in volumes.items():
            what = (
                f"{name} ({format_size(size)})" if size is not None else f"{name}, whose files lie elsewhere,"
            )
            yield Text(to_safe_line(f"the volume {what} on {host} is deleted"), style="yellow")


def _render_leavings(
    planned: PlannedDown, *sections: Callable[[Leaving], Iterable[RenderableType]]
) -> list[RenderableType]:
    return [line for render in sections for leaving in planned.leavings for line in render(leaving)]


def _proposal_to_json(removal: Removal, proposal: Proposal[PlannedDown]) -> dict[str, Any]:
    return report_data.plan(proposal.plan) | _leavings_to_json(removal, proposal.details)


def _leavings_to_json(removal: Removal, planned: PlannedDown) -> dict[str, Any]:
    stays = {"stays": [*map(leaving_to_json, planned.leavings)]} if removal.files else {}
    return {**stays, **({"volumes": planned.volumes} if removal.volumes else {})}
