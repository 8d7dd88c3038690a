"""The task that empties a host."""

from __future__ import annotations

from typing import TYPE_CHECKING

from overweave.cli.execution.changes import (
    CHANGE_OPTIONS,
    INSTRUCTION_HELP,
    INSTRUCTIONS,
    perform_change,
    report_outcome,
    report_plan,
    survey_releases,
)
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.inventory_file import find_inventory_file
from overweave.cli.execution.options import Options, exit_unless
from overweave.cli.execution.projects import Selection
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.sections import Section
from overweave.inventory.decode import decode_text
from overweave.inventory.yaml_text import find_key_line
from overweave.projects.change.kinds import find_present_host, for_drain, for_undrain
from overweave.projects.change.model import Instructions
from overweave.projects.change.way_back import spell_undo
from overweave.projects.hosts.drain import survey_sharing
from overweave.projects.hosts.staying import Staying, should_keep_ports
from overweave.projects.survey.facts import survey_started_projects

if TYPE_CHECKING:
    from overweave.projects.change.plan import ChangePlan


@cluster_task(
    section=Section.PROJECTS,
    groups=["instructions"],
    iterable=["stay"],
    help=INSTRUCTION_HELP
    | {
        "host": "the host to empty",
        "to": "the host that takes the services (default: the one that has the fewest)",
        "stay": "leave this service on the host, with those that are tied to it; repeat it for more",
        "stay-published": "the default: leave each service there that publishes a port, or is in the host's "
        "network",
        "move-published": "move those services, too, and so change their address",
        "stay-members": "leave each member of a set there, even if a host without a fellow is free",
        "stay-unvisited": "leave each service there whose visitors all come through a port of the host, and "
        "that starts again after a reboot",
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
    stay: list[str] | None = None,
    stay_published: bool = False,
    stay_members: bool = False,
    move_published: bool = False,
    stay_unvisited: bool = False,
) -> None:
    """
    Move the services of all projects off a host.

    A service starts elsewhere before it stops here; one with data moves only with --move-data, and one with
    a published port only with --move-published. A stopped one stays stopped, and a member never goes beside a
    fellow. It needs no project files. Until --undo, `up` places nothing on the host.

    Example: overweave drain web2 --move-data
    """
    keeps_ports = should_keep_ports(stay_published=stay_published, move_published=move_published)
    with start_run(c, options) as run:
        survey = survey_releases(run, survey_started_projects(run.session), Selection(None, "", None))
        if undo:
            change = for_undrain(survey, host, instructions)
        else:
            sharing = survey_sharing(run.session, find_present_host(survey, host))
            staying = Staying(stay or (), keeps_ports, sharing, stay_members, stay_unvisited)
            change = for_drain(survey, host, to, staying, instructions)
        if not (outcome := perform_change(run, change)):
            return
        planned = outcome.applied.result.planned
        if not outcome.applied.plan:
            report_plan(run, planned, outcome.applied.plan)
            return
        name = change.cause.host
        lines = [f"{name} is in use again"] if undo else _describe_drain(c, run, planned)
        if undo and any(project.moving for project in planned.projects):
            lines.append("the moves have left copies of the data; `overweave data --prune` deletes them")
        report_outcome(run, outcome, "drain", lines)
    exit_unless(outcome.applied.result.is_healthy)


def _describe_drain(c: FleetContext, run: TaskRun, planned: ChangePlan) -> list[str]:
    """Say how the services come back, which ones are still there, and which lines of the inventory still name
    the host."""
    change = planned.change
    staying = ", ".join(
        f"{project.name}/{service}"
        for project in planned.projects
        for service, hosts in project.hosts.items()
        if change.cause.host in hosts
    )
    file = find_inventory_file(c.host_names, run.options.inventory, may_be_lab=not c.own_ssh_config)
    text, host = decode_text(file.read_bytes()) if file and file.is_file() else "", change.cause.host
    outdated = [
        f"out of date until then: `place:` of {service} in {file}, line "
        f"{find_key_line(text, f'compose.{index}.place.{service}')}"
        for index, source in enumerate(run.session.fleet.compose if text else ())
        for service, hosts in source.place
        if host in hosts and not any(name.endswith(f"/{service}") for name in change.stays)
    ]
    command = spell_undo(planned)
    return [
        f"{host} is drained; `{command}` {'brings its services back' if change.projects else 'ends that'}",
        *([f"still there: {staying}"] if staying else []),
        *outdated,
    ]
