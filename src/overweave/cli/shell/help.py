"""The output of ``--list`` and ``--help TASK``: all tasks by subject, and how to call one."""

from __future__ import annotations

import textwrap
from collections.abc import Container, Iterable, Iterator

from invoke.collection import Collection
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, to_flag

from overweave.cli.execution.sections import Section

SECTION_BY_PREFIX = {"runbook": Section.RUNBOOKS, "lab": Section.LAB}
EXAMPLE_PREFIX = "Example: "
VALUE_PLACEHOLDERS = {int: "=INT", float: "=NUMBER", bool: ""}
MAX_UNGROUPED_OPTIONS = 18
OPTION_GROUPS = {
    "The project": "compose project env-file profile service no-deps",
    "Where services run": "place spread fleet-socket",
    "Images": "pull build no-build build-on",
    "The update": "force-recreate remove-orphans timeout drain watch-for keep-releases",
    "Data and mounted files": "move-data use-data start-empty leave-data replace-files delete-files",
    "Clusters": "members no-members risk-quorum",
    "A project that already runs": "fetch-files drop-settings any-commit",
    "The network": "backend network subnet mtu mode ipv6 encrypt no-encrypt replace-network "
    "monitor no-monitor",
    "The hosts": "inventory save-inventory vagrant accept-new-host-keys install-docker open-firewall "
    "skip-unreachable wait-lock",
    "Questions and output": "dry-run yes json junit prometheus html timeline quiet verbose no-color",
}
"""The headings in a long list of options. A task's other options come first."""
RARE_SECTIONS = (Section.SWARM, Section.STORE, Section.LAB)
RARE_TASKS = (
    *("plan-overlay", "inventory-example", "inventory-schema", "alert-rules"),
    # Each wraps one task in checks.
    *("runbook.add-host", "runbook.replace-dead-host", "runbook.deploy-and-verify"),
    *("runbook.back-up-store", "runbook.restore-store", "runbook.upgrade-store"),
    *("runbook.take-everything-away", "runbook.leave-cluster-store"),
)
"""Only ``--list all`` shows these, and our tasks in those sections."""
RARE_OPTIONS = {"run": OPTION_GROUPS["The network"].split(), "runbook.fail-over": ["skip-unreachable"]}
"""A task's help leaves these out, and --vagrant. The reference and completion have them."""
Rows = list[tuple[str, str]]


def group_tasks_by_section(
    tasks: Collection, names: Iterable[str], *, list_all: bool = True
) -> dict[Section, list[str]]:
    """Group task names under the headings of ``--list``: featured tasks first, then the rest by name.

    Without ``list_all``, only the featured tasks and those that the user defined are included.
    """
    by_section: dict[Section, list[str]] = {section: [] for section in Section}
    # A user's plain Fabric task has neither attribute, and Invoke lists its aliases after its name.
    listed = {name: tasks[name.split()[0]] for name in names}
    rank = {name: getattr(task, "featured", 0) for name, task in listed.items()}
    for name in sorted(rank, key=lambda name: (not rank[name], rank[name], name)):
        section = _find_section(name, getattr(listed[name], "section", Section.OTHERS))
        if rank[name] or list_all or section is Section.OTHERS:
            by_section[section].append(name)
    return {section: task_names for section, task_names in by_section.items() if task_names}


def list_common_tasks(tasks: Collection, names: Iterable[str]) -> list[str]:
    """Return the names that a plain ``--list`` shows."""
    sections = {name: getattr(tasks[name.split()[0]], "section", None) for name in names}
    return [
        name
        for name, own in sections.items()
        if not own or (name not in RARE_TASKS and _find_section(name, own) not in RARE_SECTIONS)
    ]


def _find_section(name: str, own: Section) -> Section:
    return SECTION_BY_PREFIX.get(name.partition(".")[0], own)


def list_usage_words(task: ParserContext) -> tuple[str, ...]:
    """A task's name and its positional arguments."""
    return (str(task.name), *(arg.names[0].upper() for arg in task.positional_args))


def list_argument_rows(task: ParserContext) -> Rows:
    """Return (name, help text) for each positional argument of a task."""
    return [(arg.names[0].upper(), arg.help or "") for arg in task.positional_args]


def group_option_rows(task: ParserContext, omitted: Container[str] = ()) -> dict[str, Rows]:
    """Return (usage, help text) for each option of a task but the ``omitted``, under headings. A short list
    has only one, and is sorted by name."""
    options = (arg for arg in task.args.values() if not arg.positional and arg.names[0] not in omitted)
    rows = {arg.names[0]: _format_option_row(arg) for arg in options}
    groups = {
        title: [rows.pop(name) for name in names.split() if name in rows]
        for title, names in (OPTION_GROUPS if len(rows) > MAX_UNGROUPED_OPTIONS else {}).items()
    }
    return {title: its for title, its in ({"Options": sorted(rows.values())} | groups).items() if its}


def _format_option_row(option: Argument) -> tuple[str, str]:
    name, *aliases = option.names
    words = "; also ".join(filter(None, (option.help, *map(to_flag, aliases))))
    return f"--{name}{VALUE_PLACEHOLDERS.get(option.kind, '=STRING')}", words


def wrap_docstring(docstring: str, width: int, indent: str) -> Iterator[str]:
    """Yield the wrapped lines of a docstring. Examples stay on one line, so that people can copy them."""
    for paragraph in docstring.strip().split("\n\n"):
        example = paragraph.startswith(EXAMPLE_PREFIX)
        lines = paragraph.splitlines() if example else textwrap.wrap(paragraph, width - len(indent))
        yield from (indent + line for line in lines)
        yield ""
