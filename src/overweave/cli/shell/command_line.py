"""Reads the command line, and prints help, lists and completions.

The modules for help, completion and typos are imported late, because a task that runs needs none of them.
"""

from __future__ import annotations

import contextlib
import getpass
import inspect
import os
import shlex
import signal
import sys
import warnings
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from invoke.exceptions import Exit, ParseError
from invoke.parser.argument import Argument
from invoke.parser.context import to_flag
from invoke.program import Program
from invoke.terminals import pty_size

from overweave import __version__
from overweave.cli import cache_bytecode
from overweave.cli.execution import messages, printed_commands
from overweave.cli.execution.sections import Section
from overweave.core.errors import UsageError

from . import habits, pointers
from .collection import collect, merge_tasks
from .entries import RUNBOOK
from .leading_options import (
    LeadingOptions,
    explain_unused_project,
    spell_out_file_flags,
    split_leading_options,
)

TAGLINE = "Overweave: Compose projects and one tested network across plain Docker hosts."
SUDO_PROMPT_OPTION = "prompt-for-sudo-password"
CORE_HELP = {
    "config": "A configuration of Fabric. After -f, a Compose file also works, as in Compose.",
    "pty": "Use a pty for shell commands. With a name, -p chooses the project, as in Compose; "
    "--env-file and --profile may also stand before the task.",
    "dry": "Change nothing: tasks of the fleet show plans, others echo commands.",
    SUDO_PROMPT_OPTION: "Ask once for the password of sudo on the hosts. Without a terminal, "
    "set FABRIC_SUDO_PASSWORD.",
}
LOGIN_OPTION_PREFIXES = ("-H", "-i", "-S", "-t", "--prompt-for-")
"""The prefixes of the options that `help options` shows first."""


class CommandLine(Program):
    """Invoke's command-line program, extended with suggestions for typos, completion of host names, and the
    exit codes of docs/reference/reports.md."""

    core: Any
    """The parsed global options, to which `parse_tasks` adds the ``command`` after ``--``."""
    adds_tasks = False
    """Whether our tasks join those of the fabfile."""
    typed: Sequence[str] = ()
    """The words of the command line, before any was taken out."""

    def core_args(self) -> list[Argument]:
        """Return Fabric's global options, with some help texts replaced by Overweave's."""
        arguments: list[Argument] = super().core_args()
        for argument in arguments:
            argument.help = CORE_HELP.get(str(argument.name)) or argument.help
        return arguments

    def print_version(self) -> None:
        print(f"overweave {__version__}")

    def no_tasks_given(self) -> None:
        self.print_help()
        raise Exit

    def print_help(self) -> None:
        """Print one screen: what this is, the tasks to begin with, an example, and how to see the rest."""
        from . import help

        print(f"{TAGLINE}\n\nUsage: {self.binary} TASK [-H HOST1,HOST2] [--options]\n")
        summaries = dict(self._make_pairs(self.collection))
        short = {
            task: name for name, task in habits.SHORT_NAMES.items() if name not in self._list_task_words()
        }
        for title, names in help.group_tasks_by_section(self.collection, summaries, list_all=False).items():
            if title is Section.OTHERS:
                print(f"\n{title}:")
            for name in names:
                print(f"  {short.get(name, name):10}  {summaries[name] or ''}".rstrip())
        print(f"\nExample: {self.binary} up -H 10.0.0.11,10.0.0.12 --place db=10.0.0.12\n")
        print(f"`{self.binary} --list` shows all tasks, and `{self.binary} help TASK` explains one.")
        print(f"`{self.binary} help options` lists the global options, such as -i KEY.")

    def _print_global_options(self) -> None:
        print(f"Usage: {self.binary} [--core-opts] TASK [--options]\n")
        rows = self.initial_context.help_tuples()
        first = [row for start in LOGIN_OPTION_PREFIXES for row in rows if row[0].startswith(start)]
        for title, its in (
            ("Hosts and logins", first),
            ("Other options", [r for r in rows if r not in first]),
        ):
            print(f"{title}:\n")
            self.print_columns(its)
        print(f"`{self.binary} --list` shows all tasks, `{self.binary} help TASK` explains one.")

    def list_flat(self) -> None:
        """Print all tasks under their section headings."""
        from . import help

        if self.list_root or self.list_depth:
            super().list_flat()
            return
        summaries = dict(self._make_pairs(self.scoped_collection))
        for title, names in help.group_tasks_by_section(self.scoped_collection, summaries).items():
            print(f"{title}:\n")
            self.print_columns([(name, summaries[name]) for name in names])

    def print_task_help(self, name: str) -> None:
        from . import help

        if name in self._list_plain_tasks():
            super().print_task_help(name)
            return
        task = self.parser.contexts[name]
        print(f"Usage: {self.binary} [--core-opts] {' '.join(help.list_usage_words(task))} [--options]\n")
        docstring = inspect.getdoc(self.collection[name]) or ""
        print("\n".join(help.wrap_docstring(docstring, pty_size()[0], self.leading_indent)))
        if needed := help.list_argument_rows(task):
            print("Arguments:")
            self.print_columns(needed)
        for title, rows in help.group_option_rows(task).items():
            print(f"{title}:")
            self.print_columns(rows)
        print(f"`{self.binary} help options` lists the global options, such as -H HOSTS and -i KEY.")

    def create_config(self) -> None:
        """Create Fabric's configuration, and report an unreadable file as a usage error."""
        with _explain_config_errors():
            super().create_config()

    def update_config(self, merge: bool = True) -> None:
        """Apply the command line to Fabric's configuration, and prompt for the sudo password if requested."""
        # Invoke's prompt names a key of its configuration.
        asks = self.args[SUDO_PROMPT_OPTION].value
        self.args[SUDO_PROMPT_OPTION].set_value(False, cast=False)
        with _guard_password_prompts():
            password = getpass.getpass("Password for sudo on the hosts: ") if asks else None
            with _explain_config_errors():
                super().update_config()
        if asks:
            self.config.sudo.password = password
            self.args[SUDO_PROMPT_OPTION].set_value(True, cast=False)

    def parse_core(self, argv: list[str] | None) -> None:
        """Parse the global options, with readable errors, and turn Python's bytecode cache back on."""
        with self._explain_parse_errors():
            super().parse_core(argv)
        cache_bytecode()

    def parse_tasks(self) -> None:
        """Parse the tasks and their options, accepting forms that Invoke does not, such as `help TASK`."""
        if self.adds_tasks:
            # With `auto_dash_names: false`, users type our tasks with underscores.
            words = [word.replace("_", "-") for word in self.argv[1:]]
            merge_tasks(collect(Path(self.collection.loaded_from), words), self.collection)
        self.typed = self.argv[1:]
        tasks, plain = self._list_task_words(), self._list_plain_tasks()
        leading = self._take_leading_options(tasks, plain)
        self.core.command = _extract_shell_command(self.argv)
        typed = habits.expand_short_names(self.core.unparsed, tasks)
        if isinstance(self.args.help.value, str):
            self.args.help.set_value(habits.expand_short_names([self.args.help.value], tasks)[0], cast=False)
        typed = self._translate_compose_words(typed, tasks, plain)
        topic = habits.find_help_topic(typed, tasks, plain)
        if "options" in (topic, self.args.help.value) and "options" not in tasks:
            self._print_global_options()
            raise Exit
        if topic:
            self.args.help.set_value(topic, cast=False)
        elif topic is not None:
            # `help` must not run the fabfile's default task.
            self.collection.default = None
        self.core.unparsed = [] if topic is not None else habits.normalise_arguments(typed, tasks, plain)
        with self._explain_parse_errors():
            super().parse_tasks()
        if not (topic is not None or any(self.args[name].value for name in ("help", "list", "complete"))):
            with self._explain_parse_errors():
                self._pass_leading_options(leading)

    def _take_leading_options(self, tasks: set[str], plain: set[str]) -> LeadingOptions:
        """Remove Compose's options before the task, and parse the global options again without them. `fab`
        has parsed those before it has loaded us."""
        takes_value = _list_value_flags(self.initial_context.args.values())
        with self._explain_parse_errors():
            leading, words = split_leading_options(self.argv[1:], takes_value, tasks, plain)
            if leading.typed:
                self.argv = [self.argv[0], *words]
                self.parse_core_args()
        return leading

    def _pass_leading_options(self, leading: LeadingOptions) -> None:
        """Give Compose's options to the tasks, and a configuration after -f to Fabric."""
        config = self.args.config
        if config.value and not any(word.partition("=")[0] == "--config" for word in self.argv):
            # Invoke also takes an -f after the task.
            leading.typed.append(("-f", config.value))
            config.set_value(None, cast=False)
        plain = self._list_plain_tasks()
        ours = [task for task in self.tasks if task.name not in plain]
        if file := leading.take_config(ours):
            config.value = file
        leading.pass_to_tasks(ours)

    def _translate_compose_words(self, words: list[str], tasks: set[str], plain: set[str]) -> list[str]:
        """Let the tasks for projects take their arguments as Compose does."""
        index = next((index for index, word in enumerate(words) if word in tasks), None)
        if index is None or words[index] in plain:
            return words
        own = self.collection[words[index]].get_arguments()
        if "compose" not in (names := {argument.name for argument in own}):
            return words
        if words[index] not in habits.COMPOSE_FLAGS:
            words = [*words[:index], *spell_out_file_flags(words[index:])]
        if "project" not in names:
            return words
        if words[index] not in habits.COMPOSE_FLAGS:
            return [*words[:index], *habits.spell_out_project_flag(words[index:], tasks)]
        with self._explain_parse_errors():
            translated, command = habits.translate_compose_words(
                words[index:], _list_value_flags((*self.core_args(), *own))
            )
        for note in pointers.explain_other_meanings(words[index], translated):
            print(self._format_before_parsing(note), file=sys.stderr)
        if words[index] in printed_commands.COMMAND_TASKS:
            rest = self.argv[self.argv.index("--") :] if "--" in self.argv else []
            self.core.command = shlex.join([*command, *rest] if command else rest[1:])
        return [*words[:index], *spell_out_file_flags(translated)]

    def _list_task_words(self) -> set[str]:
        """The names of all tasks, and the aliases of a fabfile's own."""
        return {*self.collection.task_names, *self._list_plain_tasks()}

    def _list_plain_tasks(self) -> set[str]:
        """The names and aliases of a fabfile's own tasks, which keep Fabric's rules for their options."""
        return {
            word
            for name, aliases in self.collection.task_names.items()
            if not hasattr(self.collection[name], "section") and not name.startswith(f"{RUNBOOK}.")
            for word in (name, *aliases)
        }

    def parse_cleanup(self) -> None:
        """Handle shell completion, --list and --help after parsing. Exit quietly if stdout is a closed
        pipe."""
        if self.args.complete.value:
            self._complete_hosts()
        try:
            try:
                with self._explain_parse_errors():
                    super().parse_cleanup()
            finally:
                # A list and a help end with `Exit`, while their text may still be in the buffer.
                sys.stdout.flush()
        except BrokenPipeError:
            # The reader has closed the pipe, as `head` does. At its end, Python would flush once more and
            # fail.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            raise Exit(code=128 + signal.SIGPIPE) from None

    def _complete_hosts(self) -> None:
        """For shell completion, print the matching host names and exit, if the word being typed is a host."""
        from . import completion

        try:
            words = shlex.split(self.core.remainder)
        except ValueError:  # a quote that is still open
            raise Exit from None
        if words[2:]:
            self.core.remainder = shlex.join(
                [words[0], *habits.expand_short_names(words[1:], self._list_task_words())]
            )
        hosts = completion.complete_hosts(words)
        if hosts:
            print("\n".join(hosts))
            raise Exit

    @contextlib.contextmanager
    def _explain_parse_errors(self) -> Iterator[None]:
        """Turn the parser's errors in the block into usage errors with a suggestion."""
        try:
            yield
        except ParseError as e:
            from . import typos

            tasks = getattr(self, "collection", None)
            task_name = e.context.name if e.context is not None else None
            if tasks and task_name and isinstance(why := getattr(tasks[task_name], "why", None), UsageError):
                # We don't know the options of a broken runbook, so any option would look wrong.
                error = why
            elif task_name and (unused := explain_unused_project(e, self.argv)):
                error = unused
            else:
                task_names = tasks.task_names if tasks else ()
                error = typos.explain_parse_error(
                    e, self.binary, task_names, self.initial_context.flag_names()
                )
        except UsageError as e:
            error = e
        except ValueError as e:
            from . import typos

            error = typos.explain_invalid_number(e, self.argv, self.binary)
        else:
            return
        raise Exit(self._format_before_parsing(f"overweave: {error}"), error.exit_code) from None

    def _format_before_parsing(self, message: str) -> str:
        """Prepare a message for stderr while only the typed words tell which options its commands need."""
        printed_commands.keep_typed_options(self.typed or self.argv[1:])
        try:
            return messages.format_for_stderr(message)
        finally:
            printed_commands.keep_options({})


def _list_value_flags(arguments: Iterable[Argument]) -> set[str]:
    return {to_flag(name) for argument in arguments if argument.takes_value for name in argument.names}


def _extract_shell_command(argv: Sequence[str]) -> str:
    """Return the arguments after ``--`` as one shell command line.

    A single argument is returned unchanged, so it may be a script; several are quoted and joined. Invoke's
    ``remainder`` can't be used, because it loses the quoting.
    """
    words = argv[argv.index("--") + 1 :] if "--" in argv else ()
    return words[0] if len(words) == 1 else shlex.join(words)


@contextlib.contextmanager
def _explain_config_errors() -> Iterator[None]:
    """Turn a failure to read the configuration in the block into a usage error."""
    try:
        yield
    except (Exit, EOFError):
        # For example, nobody typed the password.
        raise
    except Exception as e:
        from . import typos

        raise _make_usage_exit(typos.explain_unreadable_config(e)) from None


@contextlib.contextmanager
def _guard_password_prompts() -> Iterator[None]:
    """Silence getpass's warning in the block, and turn a missing password into a usage error.

    Without a terminal, getpass reads standard input and warns that the password may be echoed, which is
    not true of a pipe.
    """
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", getpass.GetPassWarning)
            yield
    except EOFError:
        print(file=sys.stderr)
        error = UsageError(
            "no password was given",
            hint="run the command in a terminal; without one, set FABRIC_SUDO_PASSWORD in the environment "
            "for sudo, and load keys into ssh-agent",
        )
        raise _make_usage_exit(error) from None


def _make_usage_exit(error: UsageError) -> Exit:
    return Exit(message=messages.format_for_stderr(f"overweave: {error}"), code=error.exit_code)
