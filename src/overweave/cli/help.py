"""The output of ``--list`` and ``--help TASK``: all tasks by subject, and how to call one."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator

from invoke.collection import Collection
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext

from .executor import Section

PREFIXES = {"runbook": Section.RUNBOOKS, "lab": Section.LAB}
EXAMPLE = "Example: "
KINDS = {int: "=INT", float: "=NUMBER", bool: ""}
Rows = list[tuple[str, str]]


def sections(tasks: Collection, names: Iterable[str], *, whole: bool = True) -> dict[Section, list[str]]:
    """The tasks in each section: the featured ones first, then the others by name. Without ``whole``, the
    others are only the user's own."""
    found: dict[Section, list[str]] = {section: [] for section in Section}
    # A user's plain Fabric task has neither attribute, and Invoke lists its aliases after its name.
    listed = {name: tasks[name.split()[0]] for name in names}
    rank = {name: getattr(task, "featured", 0) for name, task in listed.items()}
    for name in sorted(rank, key=lambda name: (not rank[name], rank[name], name)):
        section = PREFIXES.get(name.partition(".")[0]) or getattr(listed[name], "section", Section.OTHERS)
        if rank[name] or whole or section is Section.OTHERS:
            found[section].append(name)
    return {section: its for section, its in found.items() if its}


def words(task: ParserContext) -> tuple[str, ...]:
    """A task's name and its positional arguments."""
    return (str(task.name), *(arg.names[0].upper() for arg in task.positional_args))


def arguments(task: ParserContext) -> Rows:
    return [(arg.names[0].upper(), arg.help or "") for arg in task.positional_args]


def options(task: ParserContext) -> Rows:
    named: list[Argument] = [arg for arg in task.args.values() if not arg.positional]
    return sorted((f"--{arg.names[0]}{KINDS.get(arg.kind, '=STRING')}", arg.help or "") for arg in named)


def prose(docstring: str, width: int, indent: str) -> Iterator[str]:
    """A docstring, wrapped. Examples stay on one line, so that people can copy them."""
    for paragraph in docstring.strip().split("\n\n"):
        example = paragraph.startswith(EXAMPLE)
        lines = paragraph.splitlines() if example else textwrap.wrap(paragraph, width - len(indent))
        yield from (indent + line for line in lines)
        yield ""
