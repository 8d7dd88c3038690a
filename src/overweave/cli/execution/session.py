"""What every cluster task does around its own work: connect to hosts, ask, write JSON."""

from __future__ import annotations

import contextlib
import getpass
import os
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from secrets import token_hex
from typing import TYPE_CHECKING, Any

import fabric
from invoke.exceptions import Exit
from rich.console import RenderableType

from overweave import __version__
from overweave.cli.report import terminal
from overweave.core.errors import (
    ConnectionProblem,
    FleetError,
    Interrupted,
    LoginProblem,
    OverweaveError,
    Refused,
    SudoProblem,
    UsageError,
)
from overweave.core.model import Fleet, Host
from overweave.core.not_asked import find_unresponsive_hosts
from overweave.core.protocols import CallRecord

from . import messages, output_files, printed_commands
from .executor import FleetContext
from .fleet import load_fleet
from .inventory_file import VAGRANT_PREFIX
from .progress import Progress, prepare_question
from .run_log import open_run_log

if TYPE_CHECKING:
    # Tasks that contact no host, and those that refuse to start, need not wait for these.
    from overweave.fleet.session import Session
    from overweave.remote.audit import Run

ALIVE_CHECK_SECONDS = 4
UNREACHABLE_EXIT_CODE = ConnectionProblem.exit_code
"""Exit code of a check if some hosts don't answer, unless the others lead to a higher one."""


@contextlib.contextmanager
def open_session(
    c: FleetContext,
    inventory: str | None,
    *,
    accept_new_host_keys: bool = False,
    progress: Progress | None = None,
    task: str = "",
    wait_lock: float = 0,
    read_only: bool = False,
    skip_unreachable: bool = False,
    offers_skipping: bool = False,
    among: Fleet | None = None,
    imports: Sequence[str] = (),
    begin: Callable[[Session], object] = lambda session: None,
    dry_run: bool = False,
    **changes: Any,
) -> Iterator[Session]:
    """Connect to the hosts that the command line names, and yield the session.

    - ``task``: if given, the hosts are locked under this task name, so that no other run changes them.
    - ``read_only``: share that lock with other read-only runs.
    - ``wait_lock``: how many seconds to wait for another run's lock.
    - ``skip_unreachable``: continue without hosts that don't answer, and then exit with
      `UNREACHABLE_EXIT_CODE`.
    - ``offers_skipping``: the task has the option --skip-unreachable.
    - ``among``: a fleet to use instead of the command line's.
    - ``imports``: the modules that the task needs next. They load while the hosts are being connected.
    - ``begin``: starts work in the background as soon as they are, and before they are locked.
    - ``dry_run``: refuse all that would change a host.
    - ``changes``: options that override the inventory's settings, as in `load_fleet`.
    """
    from overweave.fleet.session import connect
    from overweave.network.engines.needs import EngineGuard, explain_failures_by_lacks

    progress = progress or Progress()
    wanted = load_task_fleet(c, inventory, progress, **changes) if among is None else among
    if pending := output_files.PENDING_REPORTS.get():
        pending.fleet = wanted
    exclusive = bool(task) and not read_only
    with contextlib.ExitStack() as stack:
        log = stack.enter_context(
            open_run_log(c.task_name, progress, may_change=exclusive, command=c.remainder)
        )
        progress.also = log.note
        if exclusive:
            stack.enter_context(progress.follow_change())
        stack.callback(terminal.LOG_DETAILS.set, terminal.LOG_DETAILS.get())
        terminal.LOG_DETAILS.set(log.note)

        def record(entry: CallRecord) -> None:
            """Pass a finished call to a host on to the run's log and the progress display."""
            log(entry)
            progress.sent(entry)

        opened = stack.enter_context(
            connect(
                wanted,
                c.config,
                progress=progress,
                accept_new_host_keys=accept_new_host_keys,
                record=record,
                skip_unreachable=skip_unreachable,
                offers_skipping=offers_skipping,
                meanwhile=lambda: [import_module(name) for name in imports],
                is_dry_run=dry_run,
                stop_limit=c.stop_limit,
            )
        )
        begin(opened)
        stack.enter_context(report_unstarted_on_exit(opened.unstarted, progress))
        stack.enter_context(report_unreachable_on_exit(opened))
        run = describe_current_run(task or c.task_name)
        if not exclusive:
            opened.take_turns(run)
        if task:
            opened.read_only(lambda: stack.enter_context(opened.locked(run, wait_lock, changes=exclusive)))
        stack.enter_context(explain_failures_by_lacks(opened))
        stack.enter_context(opened.preceding_each_plan(EngineGuard(opened).admit))
        yield opened


def load_task_fleet(c: FleetContext, inventory: str | None, progress: Progress, **changes: Any) -> Fleet:
    """Load the fleet that the task's -H list and inventory describe. ``changes`` are options that override
    its settings."""
    if inventory and inventory.startswith(VAGRANT_PREFIX):
        progress("", "asking Vagrant for its machines")
    # If the user gives an ssh configuration, host1 in it must not be taken for host1 of a lab.
    fleet = load_fleet(c.host_names, inventory, may_be_lab=not c.own_ssh_config, **changes)
    printed_commands.RUN.list_projects = partial(_list_project_names, fleet)
    return fleet


def _list_project_names(fleet: Fleet, file: str, env_files: list[str] | None) -> list[str]:
    """Return the projects that these values of --compose and --env-file mean; none if they can't be read."""
    # Imported late: few runs print a command for a project.
    from .projects import Selection

    try:
        return Selection([file] if file else None, "", env_files).list_names(fleet)
    except (OverweaveError, OSError):
        return []


@contextlib.contextmanager
def report_unreachable_on_exit(opened: Session) -> Iterator[None]:
    """If the session skipped unreachable hosts, make the block end with an exit code of at least
    `UNREACHABLE_EXIT_CODE`.

    An `OverweaveError` from the block gets a line for each skipped host that it does not yet name.
    """
    try:
        yield
    except Exit as e:
        if opened.not_asked and e.code < UNREACHABLE_EXIT_CODE:
            raise Exit(e.message, code=UNREACHABLE_EXIT_CODE) from None
        raise
    except OverweaveError as e:
        if opened.not_asked:
            e.exit_code = max(e.exit_code, UNREACHABLE_EXIT_CODE)
            already_named = find_unresponsive_hosts(e)
            e.also += [
                f"{host} was not asked: {reason}"
                for host, reason, _ in opened.not_asked.list_reasons()
                if host not in already_named
            ]
        raise
    if opened.not_asked:
        raise Exit(code=UNREACHABLE_EXIT_CODE)


@contextlib.contextmanager
def report_unstarted_on_exit(unstarted: list[OverweaveError], progress: Progress) -> Iterator[None]:
    """When the block ends, report the errors in ``unstarted``, about containers that failed to restart.

    They are raised if the block succeeded, added to its `OverweaveError` if it raised one, and shown as
    warnings after any other exception.
    """
    try:
        yield
    except OverweaveError as e:
        e.also += [f"and: {error}" for error in unstarted]
        raise
    except BaseException:
        for error in unstarted:
            progress("", f"warning: {error}")
        raise
    if unstarted:
        raise unstarted[0] if len(unstarted) == 1 else FleetError(unstarted)


def describe_current_run(task: str) -> Run:
    """Describes this run for the locks and audit logs on hosts."""
    from overweave.remote.audit import Run

    try:
        user = getpass.getuser()
    except (KeyError, OSError):
        # A container may run with a user id that has no name.
        user = str(os.getuid())
    return Run(
        id=token_hex(4),
        who=f"{user}@{socket.gethostname()}",
        sudo_user=os.environ.get("SUDO_USER", ""),
        version=__version__,
        task=task,
    )


def show_report(report: RenderableType, data: Mapping[str, Any], json_file: str | None) -> None:
    """Print the report, and write the data to the file of ``--json``. For ``-``, the data take the report's
    place on stdout. Raises `UsageError` if the file can't be written."""
    if json_file != output_files.STDOUT:
        terminal.console().print(report)
    output_files.write_json(data, json_file)


def confirm(question: str, *, yes: bool, otherwise: str = "nothing was changed", prompt: str = "") -> bool:
    """Have the user confirm ``question``, which may be a statement. A terminal gets ``prompt`` in its place,
    if there is one. Return True after a yes at the prompt, and False if ``yes`` (--yes) skipped the prompt.

    Raises `UsageError` if there is no terminal, or if the user declines. ``otherwise`` tells a user who
    declined in what state the hosts are left.
    """
    if yes:
        return False
    if not sys.stdin.isatty():
        raise UsageError(f"{question} Nobody is there to ask.", hint="add --yes to go on without asking")
    if not prompt_yes_no(prompt or (question if question.endswith("?") else f"{question} Go on?")):
        raise UsageError(
            f"not confirmed: {otherwise}", hint="the same command asks again; --yes goes on without asking"
        )
    return True


def prompt_yes_no(question: str) -> bool:
    """Ask the question at the terminal, and return whether the answer was yes."""
    return prompt_line(f"{question} [y/N]") in ("y", "yes")


def prompt_line(question: str) -> str:
    """Ask the question at the terminal, and return the answer in lower case."""
    prepare_question()
    # Standard output may be JSON for a program.
    sys.stderr.write(messages.format_for_stderr(question) + " ")
    sys.stderr.flush()
    try:
        return input().strip().lower()
    except EOFError:
        sys.stderr.write("\n")
        return ""


def refuse_if_alive(c: FleetContext, wanted: Fleet, host: Host, progress: Progress, *, hint: str) -> None:
    """Raise `Refused`, with ``hint`` as its advice, if a host that the user declared dead can be connected
    to over ssh.

    Such a host should be cleaned up: treating it as dead would leave everything installed on it.
    """
    from overweave.fleet.session import connect

    progress(host.name, "checking whether it answers over ssh")
    config: fabric.Config = c.config.clone()
    config.timeouts.connect = min(config.timeouts.connect or ALIVE_CHECK_SECONDS, ALIVE_CHECK_SECONDS)
    try:
        with connect(replace(wanted, hosts=(host,)), config):
            pass
    except Interrupted:
        raise
    except OverweaveError as error:
        # Another machine may have the address now. But login and sudo come after the host key has passed.
        failures = error.failures if isinstance(error, FleetError) else (error,)
        if any(isinstance(failure, LoginProblem) and failure.host == host.name for failure in failures):
            hint = f"power it off first; or, once it lets you in, {hint}"
        elif not any(isinstance(failure, SudoProblem) for failure in failures):
            return
    raise Refused("the host is not dead: it answers by ssh", host=host.name, hint=hint)


def add_given_key(c: FleetContext, wanted: Fleet) -> Fleet:
    """Return the fleet with the key of -i for the hosts that have none, so that a new inventory keeps it."""
    given = c.config.connect_kwargs.get("key_filename") or []
    keys = [given] if isinstance(given, str) else given
    if len(keys) != 1:
        return wanted
    key = Path(keys[0]).expanduser().absolute()
    return replace(
        wanted,
        hosts=tuple(
            replace(host, access=replace(host.access, key=host.access.key or key)) for host in wanted.hosts
        ),
    )
