"""Finds the projects and containers of the tasks that need no project files."""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import sys
from collections.abc import Collection, Iterator, Sequence

from invoke.exceptions import Exit

from overweave.cli.execution.fleet import find_host
from overweave.cli.execution.projects import Selection, choose_sources, describe_separate_projects
from overweave.cli.execution.runner import TaskRun
from overweave.cli.report.containers import Row, list_rows
from overweave.core.compose import ComposeSource
from overweave.core.errors import FleetError, OverweaveError, Refused, UsageError
from overweave.core.model import Fleet
from overweave.core.wording import join_first_items
from overweave.inventory.compose.read import list_service_names, read_project_name
from overweave.projects.releases.moves import list_present_hosts
from overweave.projects.survey.facts import States, is_deployed, require_readable, survey_fleet
from overweave.projects.survey.remote import start_programs


class NotOnHosts(UsageError):
    """The hosts lack the project or the service that a command names."""


def find_projects(
    run: TaskRun,
    selection: Selection,
    services: Sequence[str] = (),
    *,
    guesses: bool = True,
    with_vitals: bool = False,
) -> dict[str, States]:
    """Return the command's projects on the hosts. If it has none and ``guesses``, take all that `up`
    started."""
    session, name = run.session, selection.name
    start_programs(session)
    names = selection.list_names(session.fleet)
    if line := describe_separate_projects(session.fleet, selection, reads_files=False):
        run.progress("", line)
    found, errors = survey_fleet(session, with_vitals=with_vitals)
    if errors:
        # Imported late: it brings the hosts' facts.
        from overweave.network.engines.needs import blame_containerd

        errors = blame_containerd(session, errors)
    if len(errors) == len(session.hosts) or (errors and session.not_asked is None):
        raise FleetError(list(errors.values()))
    if session.not_asked is not None:
        session.leave_out(errors)
    if (name and name not in found and guesses) or not (names or guesses):
        hint = f"--project takes one of {', '.join(found)}" if found else "`overweave up` starts one"
        raise NotOnHosts(f"the hosts have no project {name!r}" if name else "no project is named", hint=hint)
    projects = {
        key: states for key, states in found.items() if key in names or (not names and is_deployed(states))
    }
    for key, states in projects.items():
        if names or not services or any(state.list_containers(*services) for state in states.values()):
            require_readable(key, states)
    known = sorted({row.service for row in list_rows(projects)})
    for service in (service for service in services if service not in known):
        _require_not_in_files(session.wanted, selection, service)
        raise _make_unknown_service_error(service, known, list_rows(found), projects)
    return projects


def list_sources_with(fleet: Fleet, selection: Selection, service: str) -> list[ComposeSource]:
    """Return the command's projects whose files have a service, under any profile. Raises `ComposeError` if
    there are files that can't be read."""
    if not selection.has_files(fleet):
        return []
    sources = choose_sources(fleet, selection, warns=False)
    return [source for source in sources if service in list_service_names(source)]


def _require_not_in_files(fleet: Fleet, selection: Selection, service: str) -> None:
    """Raise `NotOnHosts` if the user's files have a service that the hosts lack, or may have it."""
    try:
        sources = list_sources_with(fleet, selection, service)
    except UsageError as e:
        raise NotOnHosts(
            f"no service {service!r} is deployed, and your files can't tell: {e.message}", hint=e.hint
        ) from e
    if sources:
        hint = f"`overweave up {shlex.quote(service)}` starts it"
        raise NotOnHosts(f"{service} is in your files, but not deployed", hint=hint)


def _make_unknown_service_error(
    service: str, known: Sequence[str], rows: Sequence[Row], chosen: Collection[str]
) -> UsageError:
    """Return the error for a service that the ``chosen`` projects lack. ``rows`` has all projects."""
    if owners := sorted({row.project for row in rows if row.service == service}):
        options = " or ".join(f"`-p {owner}`" for owner in owners)
        place = f" in {', '.join(chosen)}" if chosen else ""
        return UsageError(
            f"there is no service {service!r}{place}, but in {' and '.join(owners)}",
            hint=f"choose that project with {options}",
        )
    hint = f"take one of {join_first_items(known, 30)}" if known else "`overweave up` starts the project"
    return UsageError(f"there is no service {service!r}", hint=hint)


def warn_of_silent_hosts(run: TaskRun) -> None:
    for host, reason, _ in run.session.not_asked.list_reasons() if run.session.not_asked else ():
        print(f"{host} was not asked: {reason}", file=sys.stderr)


@contextlib.contextmanager
def end_with_reader() -> Iterator[None]:
    """End quietly if the output's reader does, as `head` does."""
    try:
        yield
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        raise Exit(code=128 + signal.SIGPIPE) from None


def find_service_project(run: TaskRun, selection: Selection, service: str) -> tuple[str, States]:
    """Return the project that has a service. Raises `UsageError` if several have it."""
    projects = find_projects(run, selection, [service])
    owners = sorted({row.project for row in list_rows(projects) if row.service == service})
    if len(owners) > 1:
        raise UsageError(
            f"several projects have a service {service}", hint=f"--project takes one of {', '.join(owners)}"
        )
    warn_of_silent_hosts(run)
    # The exit code is that of the work in the container.
    run.session.require_remaining_hosts()
    return owners[0], projects[owners[0]]


def find_checkouts(run: TaskRun, selection: Selection, project: str) -> list[ComposeSource]:
    """Return the files from which `up` would deploy a project; none if they can't be told."""
    with contextlib.suppress(OverweaveError, OSError):
        sources = choose_sources(run.session.fleet, selection)
        return [source for source in sources if read_project_name(source) == project]
    return []


def name_host(run: TaskRun, on: str) -> str:
    """Return the fleet's name for the host of --on."""
    return found.name if (found := find_host(run.session.fleet, on)) else on


def list_service_rows(run: TaskRun, selection: Selection, service: str, on: str) -> list[Row]:
    """Return a service's rows on a host, or else where it is now."""
    host, (project, states) = name_host(run, on), find_service_project(run, selection, service)
    rows = [row for row in list_rows({project: states}) if row.service == service]
    hosts = [host] if host else list_present_hosts(states, service)
    return [row for row in rows if (row.host in hosts if hosts else row.placed)]


def choose_container(rows: Sequence[Row], index: int, service: str, on: str) -> Row:
    """Return the row with a number, counted from 1. Raises `Refused`."""
    if not 0 < index <= len(rows):
        raise Refused(
            f"service {service} has no such container running{on and f' on {on}'}", hint="see `overweave ps`"
        )
    return rows[index - 1]


def read_variable_options(words: Sequence[str] | None) -> dict[str, str]:
    """Return the variables of --env. One without a value has that of the shell."""
    entries = (word.partition("=") for word in words or ())
    return {name: value if equals else os.environ.get(name, "") for name, equals, value in entries}
