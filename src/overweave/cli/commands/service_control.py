"""Compose's daily commands across hosts: `start`, `stop`, `restart`, `run` and `cp`."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from invoke.exceptions import Exit
from rich.console import Group, RenderableType
from rich.text import Text

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.operations import perform_operation
from overweave.cli.execution.options import HOSTS, ROTATING, Options
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.projects import PROJECT_HELP, UPDATE_HELP, Selection
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.running_projects import (
    COMMAND_HELP,
    SERVICE_HELP,
    NotOnHosts,
    choose_container,
    end_with_reader,
    find_checkouts,
    find_projects,
    find_service_project,
    list_service_rows,
    list_sources_with,
    name_host,
    read_variable_options,
)
from overweave.cli.execution.sections import Section
from overweave.cli.report import data as report_data
from overweave.cli.report.serialise import build_json_report
from overweave.core.errors import FleetError, UsageError
from overweave.core.grouping import group_by_key
from overweave.operations.model import Proposal
from overweave.operations.services import (
    ControlServices,
    StartProjectServices,
    StopProjectServices,
    SurveyProjects,
)
from overweave.projects.change.one_offs import RunRequest
from overweave.projects.daily.checkout import warn_of_differences
from overweave.projects.daily.console import run_one_off
from overweave.projects.daily.file_copies import copy_into_containers, copy_out_of_container
from overweave.projects.daily.one_offs import OneOff, prepare_one_off
from overweave.projects.planning.intent import OneOffWish
from overweave.projects.releases.running import is_service_deployed
from overweave.projects.survey.facts import find_placement

OPTIONS = ROTATING.plus("yes")
STOP_OPTIONS = OPTIONS.plus("skip_unreachable")
HOLD_EXAMPLE = "overweave stop primary --skip-unreachable"
RUN_OPTIONS = HOSTS.plus(
    *("yes", "wait_lock", "skip_unreachable", "install_docker", "open_firewall"),
    *("backend", "network", "subnet", "mtu", "ipv6", "mode", "encrypt", "no_encrypt"),
)
"""A first `run` deploys the networks, as `up` does."""
RUN_REQUEST = RunRequest()
LISTS = ["compose", "env_file", "service"]
HELP = PROJECT_HELP | SERVICE_HELP | {"yes": "don't ask before all services of a project stop or restart"}
STOP_HELP = HELP | {
    "skip-unreachable": "also keep the named services down on the hosts that don't answer, which are shut "
    "out until `add-host` (swarm or routed)"
}
WAITING_HELP = HELP | {"timeout": UPDATE_HELP["timeout"]}


def _control_services(
    c: FleetContext,
    options: Options,
    selection: Selection,
    services: list[str] | None,
    make_operation: Callable[[SurveyProjects, tuple[str, ...]], ControlServices],
) -> None:
    named = tuple(services or ())
    with start_run(c, options, skip_unreachable=True) as task:
        operation = make_operation(partial(find_projects, task, selection, named, guesses=bool(named)), named)
        if not (outcome := perform_operation(task, operation, partial(_render_control, task))):
            return
        if not (plan := outcome.applied.plan):
            task.show(task.render_plan(plan), report_data.plan(plan))
            return
        changed = ", ".join(dict.fromkeys(stage.title for stage in plan.stages))
        applied = report_data.applied_plan_to_json(plan, None, task.progress.seconds)
        task.show(
            Text(f"{operation.participle} {changed}"),
            build_json_report(options.task, **applied, findings=outcome.findings),
        )


def _render_control(task: TaskRun, proposal: Proposal[None]) -> RenderableType:
    """Render the plan only for a dry run, or before a question."""
    return task.render_plan(proposal.plan) if task.session.is_dry_run or proposal.statement else Group()


def _hold_services(c: FleetContext, options: Options, selection: Selection, services: Sequence[str]) -> None:
    # Imported late: it needs all that removes a host.
    from overweave.operations.holding import HoldServices
    from overweave.projects.hosts.held import advise_on_ending_hold

    if not services:
        raise UsageError(
            "--skip-unreachable needs the services that must stay down", hint=f"as in `{HOLD_EXAMPLE}`"
        )
    with start_run(c, options) as task:
        stopping = StopProjectServices(partial(find_projects, task, selection, services), tuple(services))
        if not (outcome := perform_operation(task, HoldServices(stopping))):
            return
        holding = outcome.proposal.details
        task.comebacks.update({host: shlex.join(("overweave", "add-host", host)) for host in holding.lost})
        lines = [
            f"{name} is held; {advise_on_ending_hold(project, [name])}"
            for project, names in holding.services.items()
            for name in names
        ]
        applied = report_data.applied_plan_to_json(outcome.applied.plan, None, task.progress.seconds)
        task.show(
            Text("\n".join((f"stopped {', '.join(services)}", *lines))),
            build_json_report(options.task, **applied, findings=outcome.findings, held=holding.services),
        )


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=STOP_HELP)
def stop(
    c: FleetContext,
    options: Options = STOP_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
) -> None:
    """
    Stop a project's services on all hosts.

    Their containers stay, and `check` reports them until `start` or `up` starts them again.

    With --skip-unreachable, a service of a lost host is held: it does not serve when that returns, and only
    `up SERVICE` starts it again. That is for an old primary, whose standby you promote.

    Example: overweave stop worker
    """
    selection = Selection(compose, project, env_file)
    if options.skip_unreachable:
        _hold_services(c, options, selection, service or ())
    else:
        _control_services(c, options, selection, service, StopProjectServices)


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=WAITING_HELP)
def start(
    c: FleetContext,
    options: Options = OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    timeout: float | None = None,
) -> None:
    """
    Start a project's stopped containers, and wait for them.

    It starts no dependency, and no container that differs from the running release.

    Example: overweave start worker
    """
    selection = Selection(compose, project, env_file)
    _control_services(c, options, selection, service, partial(StartProjectServices, timeout=timeout))


@cluster_task(section=Section.PROJECTS, iterable=LISTS, help=WAITING_HELP)
def restart(
    c: FleetContext,
    options: Options = OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    timeout: float | None = None,
) -> None:
    """
    Restart a project's containers, host by host.

    They keep their settings. `up --force-recreate` replaces them, where it can without downtime. The members
    of a set take turns, and it asks before it stops one while another is away.

    Example: overweave restart web
    """
    selection = Selection(compose, project, env_file)
    _control_services(
        c, options, selection, service, partial(StartProjectServices, restarts=True, timeout=timeout)
    )


@cluster_task(
    section=Section.PROJECTS,
    groups=["request"],
    iterable=["compose", "env_file", "profile", "env"],
    help=PROJECT_HELP
    | COMMAND_HELP
    | {
        "service": "the service whose settings the container gets",
        "entrypoint": "replace the image's entry point",
        "from-files": "take a deployed service from your files, with their image, as for a migration before "
        "`up`; what runs stays as it is",
        "no-deps": "start none of the services that it needs",
        "profile": "also count the services of this profile; repeat the option for more",
        "build": "as --from-files, and also build an image whose `pull_policy` prefers the registry",
        "pull": "as --from-files, and pull the images again",
        "no-build": "build nothing: take the images that the hosts or the registry have",
        "build-on": "the host that builds from now on, as with `up`",
        "place": "the hosts of a service that is not deployed, as in db=db1; repeat it for more services",
        "use-data": "let this service go on with the data that lies on its host, as with `up`",
        "start-empty": "let this service start without the data that it had, as with `up`",
        "timeout": UPDATE_HELP["timeout"],
        "yes": "don't ask before the networks' deployment restarts an engine",
    },
)
def run(
    c: FleetContext,
    service: str,
    options: Options = RUN_OPTIONS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    on: str = "",
    user: str = "",
    workdir: str = "",
    env: list[str] | None = None,
    entrypoint: str | None = None,
    no_tty: bool = False,
    profile: list[str] | None = None,
    request: RunRequest = RUN_REQUEST,
) -> None:
    """
    Run a command in a new container of a service.

    The container runs where the service is placed, and is removed afterwards, also if you cancel. The command
    gets your terminal or your standard input, and its output and exit code are those of the task.

    A deployed service runs as the running release has it, and no other is started. Any other service, as
    before the first `up`, comes from your files: it gets its networks, image and data, and the services that
    it needs are started. --from-files does the same for a deployed one.

    Example: overweave run --from-files web -- ./manage.py migrate
    """
    selection = Selection(compose, project, env_file, profile)
    given = {"user": user or None, "workdir": workdir or None, "entrypoint": entrypoint}

    def run_command(task: TaskRun, one_off: OneOff) -> None:
        task.progress(one_off.host, f"in a new container of {service}")
        with end_with_reader():
            status = run_one_off(
                task.session,
                one_off,
                [f"--{option}={value}" for option, value in given.items() if value is not None],
                shlex.split(c.remainder),
                read_variable_options(env),
                terminal=not no_tty and sys.stdin.isatty() and sys.stdout.isatty(),
            )
        if status:
            raise Exit(code=status)

    # A command may take hours, so it holds no lock.
    unlocked, progress = replace(options, names=HOSTS.names, skip_unreachable=False), Progress()
    if not request.needs_files:
        with start_run(c, unlocked, progress, skip_unreachable=True) as task:
            if one_off := _find_deployed(task, selection, service, on):
                run_command(task, one_off)
                return
    # Imported late: a deployed service needs no change.
    from overweave.cli.execution.one_offs import prepare_from_files

    with start_run(c, options, progress, read_only=False) as task:
        one_off = prepare_from_files(c, task, selection, OneOffWish(service, on), request)
        own_host = task.session.wanted.only([one_off.host])
        task.session.require_remaining_hosts()
    with start_run(c, unlocked, progress, among=own_host) as task:
        run_command(task, one_off)


def _find_deployed(task: TaskRun, selection: Selection, service: str, on: str) -> OneOff | None:
    """Return the container of a service in the running release; None if it is to come from the files."""
    try:
        name, states = find_service_project(task, selection, service)
    except (NotOnHosts, FleetError):
        # The hosts of a new fleet may not even have Docker.
        if not list_sources_with(task.session.wanted, selection, service):
            raise
        task.session.require_remaining_hosts()
        return None
    sources = find_checkouts(task, selection, name)
    if sources and not is_service_deployed(states, service):
        return None
    one_off = prepare_one_off(task.session, name, states, service, name_host(task, on))
    for source in sources:
        warn_of_differences(task.session, source, states[one_off.host], one_off)
    if sources and find_placement(states)["is_down"]:
        task.progress(
            "", f"warning: {name} is down; --from-files also starts the services that {service} needs"
        )
    return one_off


@cluster_task(
    section=Section.PROJECTS,
    iterable=["compose", "env_file"],
    help=PROJECT_HELP
    | {
        "source": "SERVICE:PATH, a path on this machine, or - for a tar archive on standard input",
        "target": "the same, with - for standard output",
        "on": "only this host",
        "index": "which of the service's containers, counted from 1 (default: from the first, and into all)",
        "archive": "keep the files' owners in the container; also -a",
        "follow-link": "copy what the source leads to, if it is a link; also -L",
    },
)
def cp(
    c: FleetContext,
    source: str,
    target: str,
    options: Options = HOSTS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    on: str = "",
    index: int = 0,
    archive: bool = False,
    follow_link: bool = False,
) -> None:
    """
    Copy files into or out of a service's containers.

    Paths mean what they mean to `docker cp`.

    Example: overweave cp db:/tmp/dump.sql .
    """
    (sender, source_path), (receiver, target_path) = map(_split_path, (source, target))
    if bool(sender) == bool(receiver):
        raise UsageError(
            "exactly one path must name a service", hint="as in `overweave cp db:/tmp/dump.sql .`"
        )
    service = sender or receiver
    with start_run(c, options, skip_unreachable=bool(sender or on)) as task, end_with_reader():
        rows = [
            row
            for row in list_service_rows(task, Selection(compose, project, env_file), service, on)
            if row.name
        ]
        row = choose_container(rows, index or 1, service, on)
        if sender:
            copy_out_of_container(
                task.session, row.host, row.name, source_path, target_path, follows=follow_link
            )
        else:
            containers = group_by_key((found.host, found.name) for found in ([row] if index else rows))
            copy_into_containers(
                task.session, containers, source_path, target_path, follows=follow_link, keeps_owner=archive
            )
        task.progress("", f"copied {source} to {target}")


def _split_path(word: str) -> tuple[str, str]:
    """Return the service of a path, or "" for one on this machine, and the path itself."""
    service, colon, path = word.partition(":")
    return (service, path) if colon and "/" not in service and not word.startswith(".") else ("", word)
