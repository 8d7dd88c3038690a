"""Prepares the container of `run` from the user's files."""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import Iterator

from overweave.core.compose import ComposeSource
from overweave.core.errors import FleetError, OverweaveError, Refused, UsageError
from overweave.fleet.session import Session
from overweave.inventory.compose.read import read_project_name
from overweave.projects.change.model import Checkout
from overweave.projects.change.one_offs import RunRequest, for_run
from overweave.projects.daily.one_offs import OneOff
from overweave.projects.hosts.compose_program import gather_compose
from overweave.projects.planning.intent import OneOffWish
from overweave.projects.planning.one_offs import OneOffPlan
from overweave.projects.releases.running import is_service_deployed
from overweave.projects.survey.facts import HostState, States, require_readable, survey_fleet
from overweave.projects.survey.remote import NoPython

from .changes import perform_change, report_outcome
from .projects import Selection, choose_sources
from .runner import TaskRun
from .running_projects import list_sources_with

ADVISED_OPTIONS = re.compile(r"`(--[^`]*)`")
UP_OPTIONS = {
    "--move-data",
    "--leave-data",
    "--remove-orphans",
    "--replace-network",
    "--members",
    "--no-members",
}
DATA_OPTIONS = {"--place", "--use-data", "--start-empty"}
"""`run` takes these only for a service that is not deployed."""


def prepare_from_files(run: TaskRun, selection: Selection, wish: OneOffWish, request: RunRequest) -> OneOff:
    """Start a service's dependencies, provide its image and its data, and return its container. All output
    goes to stderr, since stdout is the command's. Raises `UsageError` and `Refused`."""
    source = _choose_source(run, selection, wish.service)
    states = _survey_engines(run.session, name := read_project_name(source))
    if (is_deployed := is_service_deployed(states, wish.service)) and not request.needs_files:
        raise Refused(f"{wish.service} is deployed by now", hint="run the same command again")
    *dependencies, last = for_run(run.session.wanted, source, states, wish, request)
    run.note_projects(tuple(found.bundle.summary for found in last.projects if isinstance(found, Checkout)))
    lacking = UP_OPTIONS | DATA_OPTIONS if is_deployed else UP_OPTIONS
    with contextlib.redirect_stdout(sys.stderr), _advise_up(name, lacking):
        for change in (*dependencies, last):
            outcome = perform_change(run, change)
            assert outcome, "`run` has no dry run"
            if change is not last or not outcome.applied.result.is_healthy:
                report_outcome(run, outcome, "run")
            projects = outcome.applied.result.planned.projects
    (plan,) = projects
    assert isinstance(plan, OneOffPlan)
    return OneOff(name, wish.service, plan.host, plan.image, plan.staging, plan.files_to_stage)


def _choose_source(run: TaskRun, selection: Selection, service: str) -> ComposeSource:
    """Return the files that have a service. Raises `UsageError` unless one project's do."""
    fleet = run.session.wanted
    sources = list_sources_with(fleet, selection, service)
    if sources[1:]:
        names = ", ".join(map(read_project_name, sources))
        raise UsageError(f"several projects have a service {service}", hint=f"--project takes one of {names}")
    if not sources:
        raise UsageError(
            f"your files have no service {service!r}"
            if selection.has_files(fleet)
            else "there are no files here",
            hint="go to the project's folder, or name it with --compose",
        )
    choose_sources(fleet, selection)  # For its warnings.
    return sources[0]


def _survey_engines(session: Session, project: str) -> States:
    """Return a project on the hosts that can have any. The others get Docker or Python from the change."""
    found, errors = survey_fleet(session)
    compose = gather_compose(session, builds=False) if errors else {}
    if failures := [
        e for host, e in errors.items() if compose[host].has_docker and not isinstance(e, NoPython)
    ]:
        raise FleetError(failures)
    states = found.get(project) or {host: HostState() for host in session.fleet.names}
    require_readable(project, states)
    return states


@contextlib.contextmanager
def _advise_up(project: str, lacking: set[str]) -> Iterator[None]:
    """Let the block's errors name `up` in each remedy with an option that `run` is ``lacking``."""

    def name_task(options: re.Match[str]) -> str:
        is_for_up = lacking.intersection(options[1].split())
        return f"`overweave up -p {project} {options[1]}`" if is_for_up else options[0]

    try:
        yield
    except OverweaveError as e:
        # The message of several errors has their remedies.
        e.message = ADVISED_OPTIONS.sub(name_task, e.message) if isinstance(e, FleetError) else e.message
        e.hint = ADVISED_OPTIONS.sub(name_task, e.hint)
        raise
