"""The task that empties a host."""

from __future__ import annotations

import shlex

from overweave.cli.execution.changes import (
    CHANGE_OPTIONS,
    INSTRUCTION_HELP,
    INSTRUCTIONS,
    perform_change,
    report_outcome,
    report_plan,
    survey_releases,
)
from overweave.cli.execution.executor import FleetContext, Section, cluster_task
from overweave.cli.execution.inventory_file import find_inventory_file
from overweave.cli.execution.options import Options, exit_unless
from overweave.cli.execution.projects import Selection
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.inventory.decode import decode_text
from overweave.inventory.yaml_text import find_key_line
from overweave.projects.change.kinds import for_drain, for_undrain
from overweave.projects.change.model import Change, Instructions
from overweave.projects.survey.facts import survey_started_projects


@cluster_task(
    section=Section.CHANGE,
    groups=["instructions"],
    help=INSTRUCTION_HELP
    | {
        "host": "the host to empty",
        "to": "the host that takes the services (default: the one that has the fewest)",
        "undo": "bring the services back, and let `up` use the host again",
        "leave-data": "let the services go on without the data that is not moved",
    },
)
def drain(
    c: FleetContext,
    host: str,
    options: Options = CHANGE_OPTIONS,
    to: str = "",
    undo: bool = False,
    instructions: Instructions = INSTRUCTIONS,
) -> None:
    """
    Move the services of all projects off a host.

    A service starts elsewhere before it stops here; one with data moves only with --move-data. It needs no
    project files. Until --undo, `up` places nothing on the host.

    Example: overweave drain web2 --move-data
    """
    with start_run(c, options) as run:
        survey = survey_releases(run, survey_started_projects(run.session), Selection(None, "", None))
        change = (
            for_undrain(survey, host, instructions) if undo else for_drain(survey, host, to, instructions)
        )
        outcome = perform_change(c, run, change)
        if options.dry_run or not outcome.plan:
            report_plan(run, outcome)
            return
        name = change.cause.host
        staying = [
            f"{project.name}/{service}"
            for project in outcome.planned.projects
            for service, hosts in project.hosts.items()
            if name in hosts
        ]
        lines = [f"{name} is in use again"] if undo else _describe_drain(c, run, change, staying)
        report_outcome(run, outcome, "drain", lines)
    exit_unless(outcome.is_healthy)


def _describe_drain(c: FleetContext, run: TaskRun, change: Change, staying: list[str]) -> list[str]:
    """Say how the services come back, which ones are still there, and which lines of the inventory still name
    the host."""
    file = find_inventory_file(c.host_names, run.options.inventory, may_be_lab=not c.own_ssh_config)
    text, host = decode_text(file.read_bytes()) if file and file.is_file() else "", change.cause.host
    outdated = [
        f"out of date until then: `place:` of {service} in {file}, line "
        f"{find_key_line(text, f'compose.{index}.place.{service}')}"
        for index, source in enumerate(run.session.fleet.compose if text else ())
        for service, hosts in source.place
        if host in hosts
    ]
    moving = ["--move-data"] if change.instructions.move_data else []
    command = shlex.join(("overweave", "drain", host, "--undo", *moving))
    return [
        f"{host} is drained; `{command}` {'brings its services back' if change.projects else 'ends that'}",
        *([f"still there, as you have said: {', '.join(staying)}"] if staying else ()),
        *outdated,
    ]
