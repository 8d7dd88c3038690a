"""How tasks meet hosts: a cluster task once for the whole ``-H`` list, any other once per host."""

from __future__ import annotations

import inspect
import os
from collections import ChainMap
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, ForwardRef, NoReturn

import fabric
from fabric.executor import Executor
from invoke.collection import Collection
from invoke.context import Context
from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext
from invoke.tasks import Call, Task

from overweave.core.errors import Interrupted, OverweaveError, UsageError
from overweave.core.stop_limit import OWN_GRACE_PERIODS
from overweave.core.wording import split_comma_list

from . import messages
from .empty_options import refuse_empty_options
from .inventory_file import STDIN, VAGRANT_PREFIX
from .options import HELP, PROOF_REPORT_HELP, VERBOSITY, Options, Verbosity, find_runbook_target
from .printed_commands import LOGIN_FLAGS, keep_options
from .sections import Section
from .signals import install_interrupt_handlers


class FleetContext(Context):
    """The Invoke context of a task that runs once for all hosts, in place of Fabric's per-host connection.

    - ``task_name``: the task's name on the command line.
    - ``host_names``: the ``-H`` list as it was typed.
    - ``remainder``: everything after ``--`` on the command line, for a shell.
    - ``own_ssh_config``: whether the user gave an ssh configuration with ``-S``.
    - ``stop_limit``: what -t and --timeout say of the time that containers have to stop.
    """

    stop_limit = OWN_GRACE_PERIODS

    def __init__(self, config: fabric.Config, **attributes: Any) -> None:
        super().__init__(config=config)
        # Context keeps unknown attributes in its configuration; _set avoids that.
        self._set(**attributes)


class FleetCall(Call):
    """An Invoke task call that runs once for all hosts, with a `FleetContext`, instead of once per host."""

    def __init__(
        self, *args: Any, attributes: dict[str, Any], global_options: dict[str, Any], **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        self.attributes, self.global_options = attributes, global_options

    def make_context(self, config: fabric.Config) -> FleetContext:
        # Invoke asks for the context just before it runs the task.
        given = {name.replace("_", "-"): value for name, value in self.kwargs.items()}
        keep_options(given | self.global_options, self.task.name)
        return FleetContext(config, **self.attributes)


OUTPUT_OPTIONS = {
    "quiet": "show only the result and errors, no progress",
    "verbose": "also show each step, each command on a host with its exit code, and diffs of files in plans",
    "no-color": "print without colour, as when NO_COLOR is set in the environment",
}
"""Options of every cluster task."""
SHORT_FLAGS = {"quiet": ("q",), "verbose": ("v",)}
VAGRANT_OPTION = {
    "vagrant": (
        "use the Vagrant machines of an Overweave checkout as the hosts; other settings still come "
        "from --inventory"
    )
}
"""The option of every cluster task that takes an inventory."""
REPORT_OPTIONS = (*PROOF_REPORT_HELP, "svg", "timeline")
"""Options that name the file of a report."""


class ClusterTask(fabric.tasks.Task):  # type: ignore[misc]
    """A Fabric task that runs once for all hosts, instead of once per host.

    Every such task gets the flags in `OUTPUT_OPTIONS`, such as --quiet, and gets --vagrant if it takes
    --inventory. Fabric's global --dry turns on the task's --dry-run. A task without --dry-run refuses
    --dry, unless the task is ``read_only``.
    """

    help: dict[str, str]

    def __init__(
        self,
        body: Callable[..., Any],
        *args: Any,
        read_only: bool = False,
        section: Section = Section.OTHERS,
        featured: int = 0,
        groups: Sequence[str] = (),
        reports_steps: bool = False,
        **kwargs: Any,
    ) -> None:
        default = getattr(inspect.signature(body).parameters.get("options"), "default", None)
        self.shared = default if isinstance(default, Options) else None
        self.read_only, self.section, self.featured = read_only, section, featured
        self.reports_steps = reports_steps
        parameters = inspect.signature(body).parameters
        self.groups = {name: parameters[name].default for name in groups}
        members = (entry for group in self.groups.values() for entry in group._asdict().items())
        if lists := [name for name, default in members if default == ()]:
            kwargs["iterable"] = [*kwargs.get("iterable", ()), *lists]
        kwargs.setdefault("name", Collection().transform(body.__name__))
        super().__init__(body, *args, **kwargs)
        named = {name.replace("_", "-") for name in self.argspec(body).parameters}
        own_help = {name.replace("_", "-"): words for name, words in self.help.items()}
        self.help = {name: words for name, words in HELP.items() if name in named} | own_help

    def argspec(self, body: Callable[..., Any]) -> inspect.Signature:
        """Return the signature from which Invoke builds the task's flags, with the parameter ``options``
        expanded into the shared options that it names, and each group into its fields."""
        signature: inspect.Signature = super().argspec(body)
        parameters: list[inspect.Parameter] = []
        for parameter in signature.parameters.values():
            if self.shared and parameter.name == "options":
                defaults = {name: getattr(self.shared, name) for name in self.shared.names}
                parameters += (parameter.replace(name=name, default=it) for name, it in defaults.items())
            elif group := self.groups.get(parameter.name):
                # Invoke takes the type of a list's default for that of its entries.
                parameters += (
                    parameter.replace(name=name, default=None if it == () else it)
                    for name, it in group._asdict().items()
                )
            else:
                parameters.append(parameter)
        return signature.replace(parameters=parameters)

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Argument]:
        """Return the task's command-line arguments, plus common flags such as --quiet and --verbose."""
        # Invoke uses the help up: a second call would find none.
        help_words = dict(self.help)
        own: list[Argument] = super().get_arguments(ignore_unknown_help)
        self.help = help_words
        if not any("y" in argument.names for argument in own):
            for argument in (argument for argument in own if argument.names == ("yes",)):
                argument.names = ("yes", "y")
        for argument in own:
            # Invoke takes the type from the default, and None has none.
            if self._find_annotation(str(argument.name)) == "float | None":
                argument.kind = float
        if self.reports_steps:
            own.append(Argument(names=("json",), kind=str, help=HELP["json"]))
        takes_inventory = any(arg.name == "inventory" for arg in own)
        return own + [
            # Invoke refuses an alias that equals the name.
            Argument(
                names=(name, *SHORT_FLAGS.get(name, ())),
                kind=bool,
                default=False,
                help=words,
                attr_name=name.replace("-", "_") if "-" in name else None,
            )
            for name, words in (OUTPUT_OPTIONS | (VAGRANT_OPTION if takes_inventory else {})).items()
        ]

    def _find_annotation(self, name: str) -> str:
        """Return the type of a parameter or of a group's field, as it is written."""
        owners = [self.body, *(type(group) for group in self.groups.values())]
        annotations = ChainMap(*map(inspect.get_annotations, owners))
        found = annotations.get(name, "")
        # A named tuple wraps the text of an annotation.
        return found.__forward_arg__ if isinstance(found, ForwardRef) else str(found)

    def __call__(self, c: Context, /, *args: Any, **kwargs: Any) -> Any:
        if not isinstance(c, FleetContext):
            _refuse_plain_context(self.name)
        if self.reports_steps and (target := kwargs.pop("json", None)):
            from .runbook_report import record_runbook

            with record_runbook(self.name, target, dry_run=kwargs.get("dry_run") or self._is_dry_run(c)):
                return self._run_with_shared_options(c, *args, **kwargs)
        if self.shared and "json" in self.shared.names and not kwargs.get("json") and find_runbook_target():
            kwargs["json"] = find_runbook_target()
        files = {option: kwargs[option] for option in REPORT_OPTIONS if kwargs.get(option)}
        # In somebody's runbook, an option of such a name may mean anything.
        if not files or not self.body.__module__.startswith("overweave.cli."):
            return self._run_with_shared_options(c, *args, **kwargs)
        # Imported late: most commands write no report.
        from .required_reports import ensure_reports_written

        dry_run = kwargs.get("dry_run") or (self._is_dry_run(c) and self.has_dry_run)
        with ensure_reports_written(self.name, files, kwargs | {"dry_run": dry_run}):
            return self._run_with_shared_options(c, *args, **kwargs)

    def _is_dry_run(self, c: Context) -> bool:
        """Return whether Fabric's --dry was given and this task is not read-only."""
        return isinstance(c, Context) and c.config.run.dry and not self.read_only

    def _run_with_shared_options(
        self,
        c: Context,
        /,
        *args: Any,
        quiet: bool = False,
        verbose: bool = False,
        no_color: bool = False,
        vagrant: bool = False,
        **kwargs: Any,
    ) -> Any:
        """Apply the common flags, collect the shared options into one `Options` value, and call the task's
        function."""
        if quiet and verbose:
            raise UsageError("--quiet and --verbose contradict each other", hint="choose one of them")
        # Runbooks call tasks without these options, and tasks then show as much as the runbook does.
        if quiet or verbose:
            VERBOSITY.set(Verbosity.QUIET if quiet else Verbosity.VERBOSE)
        if no_color:
            os.environ["NO_COLOR"] = "1"
        if vagrant:
            if kwargs.get("inventory") == STDIN:
                raise UsageError(
                    "--vagrant takes no inventory from standard input", hint="name a file with --inventory"
                )
            kwargs["inventory"] = VAGRANT_PREFIX + (kwargs.get("inventory") or "")
        call = self.argspec(self.body).bind_partial(*args, **kwargs)
        if self._is_dry_run(c):
            self._refuse_without_dry_run(c)
            call.arguments["dry_run"] = True
        for name, group in self.groups.items():
            given = {field: call.arguments.pop(field, None) for field in group._fields}
            call.arguments[name] = group._replace(
                **{f: value for f, value in given.items() if value is not None}
            )
        if self.groups and not self.shared:
            return super().__call__(c, **call.arguments)
        if not self.shared:
            return super().__call__(c, *call.args, **call.kwargs)
        shared_values = {
            name: call.arguments.pop(name) for name in self.shared.names if name in call.arguments
        }
        return super().__call__(
            c, options=replace(self.shared, task=self.name, **shared_values), **call.arguments
        )

    @property
    def has_dry_run(self) -> bool:
        return "dry_run" in self.argspec(self.body).parameters

    def _refuse_without_dry_run(self, c: Context) -> None:
        """Raise `UsageError` if the task has no --dry-run, and so can't honour Fabric's --dry."""
        if not self.has_dry_run:
            typed = getattr(c, "task_name", "")
            name = typed if typed.rpartition(".")[2] == self.name else self.name
            raise UsageError(
                f"{name} has no dry run, so it was not run with --dry",
                hint="its --help says what it does; leave --dry out to run it",
            )


def _refuse_plain_context(name: str) -> NoReturn:
    """Exit with a usage error, because a cluster task was called without a `FleetContext`."""
    # Not a `UsageError`: another executor would show it with a traceback.
    error = UsageError(
        f"{name} works on all hosts at once, and was called as a plain task",
        hint="put `import overweave.cli.fabfile` into the fabfile, set no other `tasks.executor_class`, and "
        "call it only from a `@cluster_task`",
    )
    raise Exit(message=messages.format_for_stderr(f"overweave: {error}"), code=error.exit_code)


def cluster_task(*args: Any, **kwargs: Any) -> Callable[..., Any]:
    """Declare a task that runs once for all hosts; a decorator like `fabric.task`. The task's first
    parameter is a `FleetContext`.

    - ``section``: the heading under which ``--list`` shows the task.
    - ``featured``: if not 0, the task's position under that heading in the short list that a bare `fab`
      prints.
    - ``groups``: the parameters whose default is a named tuple. Each of its fields becomes an option.
    - ``read_only``: the task changes nothing, so it may run under Fabric's ``--dry``.
    - ``reports_steps``: the task is a runbook, and gets a ``--json`` with the reports of its steps.

    Options get no automatic short flags, which would hide Fabric's own, such as -i for a key.
    """
    kwargs.setdefault("auto_shortflags", False)
    decorator: Callable[..., Any] = fabric.task(*args, klass=ClusterTask, **kwargs)
    return decorator


class FleetExecutor(Executor):  # type: ignore[misc]
    """Fabric's task executor, extended to run a `ClusterTask` once for all hosts, and to turn Overweave's
    errors into messages and exit codes."""

    def expand_calls(self, calls: list[Any], apply_hosts: bool = True) -> list[Any]:
        """Return the calls to execute: one for each `ClusterTask`, with its pre- and post-tasks, and
        Fabric's usual per-host calls for ordinary tasks."""
        names = tuple(split_comma_list(self.core[0].args.hosts.value or ""))
        # Fabric runs what follows -- on every host. With a cluster task, it belongs to the task.
        expanded: list[Any] = [] if calls else super().expand_calls([], apply_hosts)
        for task in calls:
            call = Call(task=task) if isinstance(task, Task) else task
            if _is_cluster_task(call.task):
                attributes = {
                    "task_name": call.called_as or call.task.name,
                    "host_names": names,
                    # With a fabfile that does not `adopt` Fabric's program, only Invoke has read the words.
                    "remainder": getattr(self.core, "command", self.core.remainder),
                    "own_ssh_config": bool(self.core[0].args["ssh-config"].value),
                    "stop_limit": getattr(self.core, "stop_limit", OWN_GRACE_PERIODS),
                }
                expanded += self.expand_calls(call.pre, False) if call.pre else ()
                given = {name: self.core[0].args[name].value for name in ("hosts", *LOGIN_FLAGS)}
                added = {"attributes": attributes, "global_options": given}
                expanded.append(call.clone(into=FleetCall, with_=added))
                expanded += self.expand_calls(call.post, False) if call.post else ()
            else:
                expanded += super().expand_calls([call], apply_hosts)
        return expanded

    def execute(self, *tasks: Any) -> Any:
        """Run the tasks, and turn an `OverweaveError` or Ctrl-C into an `Exit` with a message and an exit
        code."""
        install_interrupt_handlers()
        try:
            self._check_options(tasks)
            return super().execute(*tasks)
        except OverweaveError as e:
            raise Exit(
                message=_format_with_notes(f"overweave: {messages.describe_error(e)}", e), code=e.exit_code
            ) from e
        except Exit as e:
            e.message = _format_with_notes(e.message or "", e) or None
            raise
        except KeyboardInterrupt as e:
            message = _format_with_notes("overweave: interrupted", e)
            raise Exit(message=message, code=Interrupted.exit_code) from None
        finally:
            keep_options({})

    def _check_options(self, tasks: Sequence[Any]) -> None:
        """Refuse empty options before any task runs. A fabfile's plain tasks may have a use for theirs."""
        parsed = [task for task in tasks if isinstance(task, ParserContext)]
        ours = [task for task in parsed if _is_cluster_task(self.collection[task.name])]
        if ours or not parsed:
            refuse_empty_options(it for context in (self.core[0], *ours) for it in context.args.values())


def _is_cluster_task(task: Any) -> bool:
    # A task of the catalogue stands for one.
    return isinstance(task, ClusterTask) or getattr(task, "is_placeholder", False)


def _format_with_notes(message: str, error: BaseException) -> str:
    """Return ``message`` followed by the exception's ``__notes__``, ready to print on stderr."""
    return messages.format_for_stderr("\n".join(filter(None, [message, *getattr(error, "__notes__", ())])))
