"""The task that runs a command in a new container of a service."""

from __future__ import annotations

import shlex
import sys
from dataclasses import replace

from invoke.exceptions import Exit

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import HOSTS, Options
from overweave.cli.execution.progress import Progress
from overweave.cli.execution.projects import COMMAND_HELP, PROJECT_HELP, UPDATE_HELP, Selection
from overweave.cli.execution.runner import TaskRun, start_run
from overweave.cli.execution.running_projects import (
    NotOnHosts,
    end_with_reader,
    find_checkouts,
    find_service_project,
    list_sources_with,
    name_host,
    read_variable_options,
)
from overweave.cli.execution.sections import Section
from overweave.core.errors import FleetError
from overweave.projects.change.one_offs import RunRequest
from overweave.projects.daily.checkout import warn_of_differences
from overweave.projects.daily.console import run_one_off
from overweave.projects.daily.one_offs import OneOff, prepare_one_off
from overweave.projects.planning.intent import OneOffWish
from overweave.projects.releases.running import is_service_deployed
from overweave.projects.survey.facts import find_placement

RUN_OPTIONS = HOSTS.plus(
    *("yes", "risk_quorum", "wait_lock", "skip_unreachable", "install_docker", "open_firewall"),
    *("backend", "network", "subnet", "mtu", "ipv6", "mode", "encrypt", "no_encrypt"),
)
"""A first `run` deploys the networks, as `up` does."""
RUN_REQUEST = RunRequest()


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
        one_off = prepare_from_files(task, selection, OneOffWish(service, on), request)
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
