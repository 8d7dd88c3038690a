"""Tasks for Compose projects that run: `ps`, `logs`, `exec`, `data` and `down`."""

from __future__ import annotations

import shlex
from dataclasses import replace

from invoke.exceptions import Exit

from overweave.cli.execution.executor import FleetContext, cluster_task
from overweave.cli.execution.options import CHANGING, HOSTS, READING, RESTARTING_NETWORK, Options
from overweave.cli.execution.project_runs import start_project_run, start_view
from overweave.cli.execution.projects import COMMAND_HELP, PROJECT_HELP, SERVICE_HELP, Selection
from overweave.cli.execution.sections import Section
from overweave.core.errors import UsageError
from overweave.operations.down_options import Removal


@cluster_task(
    section=Section.PROJECTS,
    featured=2,
    read_only=True,
    iterable=["compose", "env_file", "service"],
    help=PROJECT_HELP | SERVICE_HELP,
)
def ps(
    c: FleetContext,
    options: Options = READING,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
) -> None:
    """
    List a project's containers on all hosts.

    Also shows stopped containers, those of `run`, and the placed services that have none. Without a project
    in the inventory or the current folder, it lists all that `overweave up` has started.

    Example: overweave ps
    """
    with start_view(c, options) as run:
        from overweave.cli.execution import views

        views.show_containers(run, Selection(compose, project, env_file), service or ())


@cluster_task(
    section=Section.PROJECTS,
    featured=3,
    read_only=True,
    iterable=["compose", "env_file", "service"],
    help=PROJECT_HELP
    | SERVICE_HELP
    | {
        "follow": "keep printing new lines; also -f",
        "tail": "only so many of each container's last lines; also -n",
        "since": "only lines since this time, as in 10m or 2027-01-31T12:00:00Z",
        "timestamps": "show the time of each line; also -t",
    },
)
def logs(
    c: FleetContext,
    options: Options = HOSTS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    follow: bool = False,
    tail: str = "all",
    since: str = "",
    timestamps: bool = False,
) -> None:
    """
    Print the logs of a project's services on all hosts.

    Each line begins with its host and its container.

    Example: overweave logs -f api
    """
    words = [
        f"--tail={tail}",
        f"--since={since}",
        *["--follow"] * follow,
        *["--timestamps"] * timestamps,
        "--",
    ]
    with start_view(c, options) as run:
        from overweave.cli.execution import views

        views.print_logs(run, Selection(compose, project, env_file), service or (), words)


@cluster_task(
    name="exec",
    section=Section.PROJECTS,
    featured=4,
    iterable=["compose", "env_file", "env"],
    help=PROJECT_HELP
    | COMMAND_HELP
    | {
        "service": "the service in whose container the command runs",
        "index": "which of the service's containers, counted from 1",
    },
)
def exec_(
    c: FleetContext,
    service: str,
    options: Options = HOSTS,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    on: str = "",
    index: int = 1,
    user: str = "",
    workdir: str = "",
    env: list[str] | None = None,
    no_tty: bool = False,
) -> None:
    """
    Run a command in a service's container.

    The command gets your terminal or your standard input, and its exit code is that of the task.

    Example: overweave exec db -- psql
    """
    if not (command := shlex.split(c.remainder)):
        raise UsageError("no command is given", hint=f"as in `overweave exec {shlex.quote(service)} -- sh`")
    words = [f"--user={user}", f"--workdir={workdir}"]
    with start_view(c, options) as run:
        from overweave.cli.execution import views

        row = views.find_running_container(run, Selection(compose, project, env_file), service, on, index)
        status = views.run_command(run, row, words, command, env, may_use_terminal=not no_tty)
    if status:
        raise Exit(code=status)


@cluster_task(
    section=Section.PROJECTS,
    iterable=["compose", "env_file", "service", "discard"],
    help=PROJECT_HELP
    | SERVICE_HELP
    | {
        "prune": "remove the outdated copies from which the data in use was copied, after asking",
        "discard": "with --prune, also remove this copy that it would keep, as in HOST:PATH",
        "forget-disk": "give up a disk that is gone for good, as in HOST:MOUNT_POINT, so that data may go "
        "into its bare folder",
    },
)
def data(
    c: FleetContext,
    options: Options = CHANGING,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    service: list[str] | None = None,
    prune: bool = False,
    discard: list[str] | None = None,
    forget_disk: str = "",
) -> None:
    """
    Show where a project's data is.

    Lists each volume and writable path with its service, host, size and state, and the outdated copies that
    moves have left.

    Example: overweave data
    """
    if discard and not prune:
        raise UsageError("--discard works only with --prune", hint="add --prune")
    if forget_disk:
        if prune:
            raise UsageError("--forget-disk does not go with --prune", hint="run one after the other")
        from overweave.cli.execution.project_data import forget_disk as give_up_disk

        give_up_disk(c, options, forget_disk)
        return
    selection = Selection(compose, project, env_file)
    # Only a removal takes the lock, so that the list also works during a move.
    options = options if prune else replace(options, names=READING.names)
    with start_project_run(c, options) as run:
        from overweave.cli.execution import project_data

        if prune:
            project_data.prune_data(run, selection, service or (), discard or ())
        else:
            project_data.show_data(run, selection, service or ())


@cluster_task(
    section=Section.PROJECTS,
    featured=6,
    iterable=["compose", "env_file"],
    help=PROJECT_HELP
    | {
        "volumes": "also remove the project's volumes and the copied files; folders with data stay",
        "networks": "also remove the project's networks",
        "files": "also remove the copied files, secrets, releases, records and old copies; the data stays",
        "data-to": "with --files: move the data in /srv/overweave into this folder of its host",
    },
)
def down(
    c: FleetContext,
    options: Options = RESTARTING_NETWORK,
    compose: list[str] | None = None,
    project: str = "",
    env_file: list[str] | None = None,
    volumes: bool = False,
    networks: bool = False,
    files: bool = False,
    data_to: str = "",
) -> None:
    """
    Remove a project's containers from all hosts.

    Keeps its volumes, also anonymous ones, its networks and its placement, so that `overweave up` starts it
    again as it was. With --files, only its data stays, for plain Compose.

    -t or --timeout SECONDS is the time that containers have to stop, in place of their `stop_grace_period`.

    Example: overweave down
    """
    removal = Removal(volumes, networks, files, data_to)
    removal.validate()
    with start_project_run(c, options) as run:
        from overweave.cli.execution.taking_down import take_down

        take_down(run, Selection(compose, project, env_file), removal)
