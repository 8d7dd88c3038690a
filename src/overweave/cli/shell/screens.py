"""Prints what runs no task: the version, help, the list of tasks and completions.

The modules for help and completion are imported late, because a task that runs needs neither.
"""

from __future__ import annotations

import inspect
import shlex

from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.program import Program
from invoke.terminals import pty_size

from overweave import __version__

from . import habits
from .collection import list_plain_tasks, list_task_words
from .configuration import SUDO_PROMPT_OPTION

TAGLINE = "Overweave: Compose projects and one tested network across plain Docker hosts."
ALL = "all"
FABFILE_HINT = """\
To have these tasks in Fabric's `fab`, too, run this in the folder of your work:
  echo 'import overweave.cli.fabfile' >> fabfile.py"""
CORE_HELP = {
    "config": "A configuration of Fabric. After -f, a Compose file also works, as in Compose.",
    "pty": "Use a pty for shell commands. With a name, -p chooses the project, as in Compose; "
    "--env-file and --profile may also stand before the task.",
    "list": f"List the common tasks, those of a namespace, or `{ALL}`.",
    "dry": "Change nothing: tasks of the fleet show plans, others echo commands.",
    SUDO_PROMPT_OPTION: "Ask once for the password of sudo on the hosts. Without a terminal, "
    "set FABRIC_SUDO_PASSWORD.",
}
LOGIN_OPTION_PREFIXES = ("-H", "-i", "-S", "-t", "--prompt-for-")
"""The prefixes of the options that `help options` shows first."""


class Screens(Program):
    """Replaces Invoke's help and lists by Overweave's, and completes host names."""

    lists_all = False

    def note_list_of_all(self) -> None:
        """Take the word of ``--list all``, in which Invoke would see a namespace."""
        if self.args.list.value in (ALL, f"--{ALL}") and ALL not in self.collection.collections:
            self.lists_all = True
            self.args.list.set_value(True, cast=False)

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
        """Print one screen: what this is, the main tasks by subject, an example, and how to see the rest."""
        from . import help

        print(f"{TAGLINE}\nUsage: {self.binary} TASK [-H HOST1,HOST2] [--options]\n")
        summaries = dict(self._make_pairs(self.collection))
        for title, names in help.group_tasks_by_section(self.collection, summaries, list_all=False).items():
            print(f"{title}:")
            for name in names:
                print(f"  {name:{max(map(len, names))}}  {summaries[name] or ''}".rstrip())
        print(f"\nExample: {self.binary} up -H 10.0.0.11,10.0.0.12 --place db=10.0.0.12")
        print(f"`{self.binary} --list` shows more tasks, and `{self.binary} help TASK` explains one.")
        print(f"`{self.binary} help options` lists the global options, such as -i KEY.")

    def print_global_options(self) -> None:
        print(f"Usage: {self.binary} [--core-opts] TASK [--options]\n")
        rows = self.initial_context.help_tuples()
        first = [row for start in LOGIN_OPTION_PREFIXES for row in rows if row[0].startswith(start)]
        for title, its in (
            ("Hosts and logins", first),
            ("Other options", [r for r in rows if r not in first]),
        ):
            print(f"{title}:\n")
            self.print_columns(its)
        print(f"`{self.binary} --list` shows the tasks, `{self.binary} help TASK` explains one.")

    def list_flat(self) -> None:
        """Print the common tasks, or all, under their section headings."""
        from . import help

        if self.list_root or self.list_depth:
            super().list_flat()
            return
        summaries = dict(self._make_pairs(self.scoped_collection))
        shown = summaries if self.lists_all else help.list_common_tasks(self.scoped_collection, summaries)
        for title, names in help.group_tasks_by_section(self.scoped_collection, shown).items():
            print(f"{title}:")
            self.print_columns([(name, summaries[name]) for name in names])
        if not self.lists_all:
            print(f"`{self.binary} --list {ALL}` adds rarer tasks, as for swarms, stores and labs.")
        if self.binary != "fab":
            print(FABFILE_HINT)

    def print_task_help(self, name: str) -> None:
        from . import help

        if name in list_plain_tasks(self.collection):
            super().print_task_help(name)
            return
        task = self.parser.contexts[name]
        print(f"Usage: {self.binary} [--core-opts] {' '.join(help.list_usage_words(task))} [--options]\n")
        docstring = inspect.getdoc(self.collection[name]) or ""
        print("\n".join(help.wrap_docstring(docstring, pty_size()[0], self.leading_indent)))
        if needed := help.list_argument_rows(task):
            print("Arguments:")
            self.print_columns(needed)
        for title, rows in help.group_option_rows(
            task, ["vagrant", *help.RARE_OPTIONS.get(name, ())]
        ).items():
            print(f"{title}:")
            self.print_columns(rows)
        print(f"`{self.binary} help options` lists the global options, such as -H HOSTS and -i KEY.")

    def complete_hosts(self) -> None:
        """For shell completion, print the matching host names and exit, if the word being typed is a host."""
        from . import completion

        try:
            words = shlex.split(self.core.remainder)
        except ValueError:  # a quote that is still open
            raise Exit from None
        if words[2:]:
            self.core.remainder = shlex.join(
                [words[0], *habits.expand_short_names(words[1:], list_task_words(self.collection))]
            )
        hosts = completion.complete_hosts(words)
        if hosts:
            print("\n".join(hosts))
            raise Exit
