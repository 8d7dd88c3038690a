"""Turns the words of a command line into tasks with their options.

The module for typos is imported late, because a task that runs does not need it.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import sys
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any

from invoke.exceptions import Exit, ParseError
from invoke.parser.argument import Argument
from invoke.parser.context import to_flag
from invoke.parser.parser import Parser

from overweave.cli import cache_bytecode
from overweave.cli.execution import messages, printed_commands
from overweave.core.errors import UsageError

from . import habits, pointers
from .collection import collect, list_plain_tasks, list_task_words, merge_tasks
from .configuration import ConfigurationReader
from .leading_options import (
    LeadingOptions,
    explain_unused_project,
    spell_out_file_flags,
    split_leading_options,
)
from .screens import Screens
from .stop_times import STOP_FLAG, TIME_FLAGS, take_stop_limit


class CommandLine(Screens, ConfigurationReader):
    """Invoke's command-line program, extended with Compose's way to write options, suggestions for typos, and
    the exit codes of docs/reference/reports.md."""

    core: Any
    """The parsed global options, to which `parse_tasks` adds the ``command`` after ``--``, and may add a
    ``stop_limit``."""
    adds_tasks = False
    """Whether our tasks join those of the fabfile."""
    typed: Sequence[str] = ()
    """The words of the command line, before any was taken out."""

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
        tasks = list_task_words(self.collection)
        plain = list_plain_tasks(self.collection)
        leading = self._take_leading_options(tasks, plain)
        self.core.command = _extract_shell_command(self.argv)
        typed = habits.expand_short_names(self.core.unparsed, tasks)
        if isinstance(self.args.help.value, str):
            self.args.help.set_value(habits.expand_short_names([self.args.help.value], tasks)[0], cast=False)
        typed = self._translate_compose_words(typed, tasks, plain)
        topic = habits.find_help_topic(typed, tasks, plain)
        if "options" in (topic, self.args.help.value) and "options" not in tasks:
            self.print_global_options()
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
                self._refuse_later_compose_flags(typed, plain)

    def _make_parser(self) -> Parser:
        """Return a parser for only the tasks that are typed, unless it is for help. It copies each task."""
        parser, words = super()._make_parser(), {*self.core.unparsed}
        asks = any(word.startswith(habits.HELP_FLAGS) for word in words) or self.args.help.value
        if asks or self.args.complete.value:
            return parser
        typed = [task for task in parser.contexts.values() if words & {task.name, *task.aliases}]
        return Parser(typed, parser.initial)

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
        plain = list_plain_tasks(self.collection)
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
        rest = (
            self.argv[self.argv.index("--") :] if "--" in self.argv and not self.args.complete.value else []
        )
        with self._explain_parse_errors():
            translated, command = habits.translate_compose_words(
                [*words[index:], *rest], _list_value_flags((*self.core_args(), *own))
            )
            translated, self.core.stop_limit = take_stop_limit(translated)
        self.core.command = shlex.join(command)
        return [*words[:index], *spell_out_file_flags(translated)]

    def _refuse_later_compose_flags(self, words: Sequence[str], plain: set[str]) -> None:
        """Refuse the flags with two meanings after a task of Compose that follows another task. Further tasks
        may follow it, so its words are not translated."""
        names = {task.name for task in self.tasks}
        for task in self.tasks[1:]:
            if task.name in habits.COMPOSE_FLAGS.keys() - plain and task.name in words:
                for word in takewhile(lambda word: word not in names, words[words.index(task.name) + 1 :]):
                    pointers.refuse_other_meaning(task.name, flag := word.partition("=")[0])
                    if flag == STOP_FLAG and flag in TIME_FLAGS.get(task.name, ()):
                        raise UsageError(
                            f"{task.name} takes {flag} only as the first task",
                            hint="run it as a command of its own; --connect-timeout is the time limit of ssh",
                        )

    def parse_cleanup(self) -> None:
        """Handle shell completion, --list and --help after parsing. Exit quietly if stdout is a closed
        pipe."""
        if self.args.complete.value:
            self.complete_hosts()
        self.note_list_of_all()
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
