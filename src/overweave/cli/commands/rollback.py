"""The task that returns a project to an earlier release."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import partial

from overweave.cli.execution.changes import (
    CHANGE_OPTIONS,
    INSTRUCTION_HELP,
    INSTRUCTIONS,
    perform_change,
    report_outcome,
    survey_releases,
)
from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import Options, exit_unless
from overweave.cli.execution.projects import PROJECT_HELP, SERVICE_HELP, Selection
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.running_projects import find_projects
from overweave.cli.execution.sections import Section
from overweave.cli.execution.session import prompt_line
from overweave.cli.report.containers import list_rows
from overweave.core.errors import UsageError
from overweave.projects.change.former_secrets import FormerSecrets
from overweave.projects.change.kinds import for_rollback
from overweave.projects.change.model import Instructions
from overweave.projects.survey.remote import start_programs


@cluster_task(
    section=Section.PROJECTS,
    featured=5,
    groups=["instructions"],
    iterable=["compose", "env_file", "service"],
    help=PROJECT_HELP
    | SERVICE_HELP
    | INSTRUCTION_HELP
    | {
        "to": "the number of a release, as `releases` lists it (default: the one that ran before); "
        "it may also follow the task without the option",
        "keep_settings": "take back only the images; variables, secrets and files stay as they run now",
        "former_secrets": "take back passwords, keys and `secrets:`, too, without asking",
    },
)
def rollback(
    c: FleetContext,
    options: Options = CHANGE_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    to: int = 0,
    keep_settings: bool = False,
    former_secrets: bool = False,
    instructions: Instructions = INSTRUCTIONS,
) -> None:
    """
    Return a project to the release that ran before.

    Takes all services, or those that you name. Replaces the containers as `up` does, from the files and
    images that the hosts have kept, so with --project it needs no files. After an update that is half done,
    it returns to the last whole release. It undoes no migration.

    Example: overweave rollback web
    """
    with start_run(c, options, imports=["overweave.operations.change"], begin=start_programs) as run:
        selection = Selection(compose, project, env_file)
        named, to = _take_release_number(run, selection, service or (), to)
        survey = survey_releases(run, find_projects(run, selection, named), selection)
        make_change = partial(for_rollback, survey, named, to, instructions)
        change = make_change(keeps_settings=keep_settings, takes_secrets=former_secrets)
        try:
            outcome = perform_change(run, change)
        except FormerSecrets as e:
            takes_secrets = _ask_about_secrets(run, e)
            change = make_change(keeps_settings=not takes_secrets, takes_secrets=takes_secrets)
            outcome = perform_change(run, change)
        if not outcome:
            return
        assert change.destination
        has_other_files = bool(outcome.applied.result.held_files)
        run.progress("", change.destination.describe_arrival(has_other_files=has_other_files))
        report_outcome(run, outcome, "rollback", release=change.release)
    exit_unless(outcome.applied.result.is_healthy)


def _ask_about_secrets(run: TaskRun, refusal: FormerSecrets) -> bool:
    """Return whether the user wants the former secrets back, or else only the images. Raises the ``refusal``
    if nobody answers."""
    if run.options.yes or run.options.dry_run or not sys.stdin.isatty():
        raise refusal
    ways = "[a]ll, or only the [i]mages? [a/i/Neither]" if refusal.has_other_images else "[a]ll? [a/No]"
    answer = prompt_line(f"{refusal.message}, which may no longer be valid. Take back {ways}")
    if answer in ("a", "all"):
        return True
    if answer in ("i", "images") and refusal.has_other_images:
        return False
    raise refusal


def _take_release_number(
    run: TaskRun, selection: Selection, words: Sequence[str], to: int
) -> tuple[list[str], int]:
    """Return the services among the words, and the release: a number that is no service's name, or ``to``."""
    if numbers := {word for word in words if word.isdecimal()}:
        numbers -= {row.service for row in list_rows(find_projects(run, selection))}
    if len(wanted := {*map(int, numbers), *filter(None, [to])}) > 1 or 0 in wanted:
        raise UsageError(
            f"rollback takes one release, counted from 1, and got {' and '.join(map(str, sorted(wanted)))}",
            hint="`overweave releases` lists them",
        )
    return [word for word in words if word not in numbers], max(wanted, default=0)
