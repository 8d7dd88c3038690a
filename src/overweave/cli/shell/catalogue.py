"""What `--list`, `--help` and completion show of our tasks, without their modules: these take a second to
import. `python -m overweave.cli.shell.collection` writes the file, and a test holds it to the code.
"""

from __future__ import annotations

import inspect
import json
import zlib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from invoke.collection import Collection
from invoke.parser.argument import Argument
from invoke.tasks import Task

from overweave.cli.execution.sections import Section

from .entries import CatalogueEntry, read_entries
from .find_runbooks import read_source

OPTIONS_FILE = Path(__file__).with_name("options.jsonl")
ARGUMENT_TYPES: dict[str, Any] = {kind.__name__: kind for kind in (str, int, float, bool, list)}
ARGUMENT_FIELDS = ("names", "default", "help", "positional", "optional", "incrementable", "attr_name")


class LazyTask(Task[Any]):
    """A placeholder for a task, which imports the real task only when it is called.

    To save time, it declares the task's options only if the task is on the command line: Invoke copies all
    options of all tasks several times.
    """

    is_placeholder = True

    def __init__(self, entry: CatalogueEntry, load: Callable[[], Collection], *, names: bool) -> None:
        """Build the placeholder from a stored task description. ``load`` imports the real tasks, and
        ``names`` says whether the command line names this task."""

        def body(c: object) -> None: ...

        body.__doc__ = entry["doc"]
        super().__init__(body, name=entry["name"])
        self.section, self.featured = Section[entry["section"]], entry["featured"]
        self._load = load
        self._arguments = entry["arguments"] if names else []

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Argument]:
        return list(map(_build_argument, self._arguments))

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Import the real task and run it."""
        return self._load()[self.name](*args, **kwargs)


def _build_argument(fields: dict[str, Any]) -> Argument:
    return Argument(**fields | {"kind": ARGUMENT_TYPES[fields["kind"]]})


def read_fabric_options() -> list[Argument]:
    """Return the global options that Fabric adds to those of Invoke."""
    return list(map(_build_argument, json.loads(OPTIONS_FILE.read_bytes())))


def format_fabric_options() -> str:
    """Return the content of options.jsonl."""
    from fabric.main import Fab
    from invoke.program import Program

    added = Fab().core_args()[len(Program().core_args()) :]
    return json.dumps(list(map(_serialise_argument, added))) + "\n"


def compute_runbook_key(runbook: Path) -> str:
    """Return the key of a runbook script in the pre-generated task list: its file name and the CRC of its
    content.

    The CRC keeps an edited script from matching its stored entry, whose help may be out of date.
    """
    return f"{runbook.name} {zlib.crc32(read_source(runbook)):08x}"


def list_tasks_by_module() -> dict[str, list[str]]:
    """Return the task names of each module of this package that has tasks."""
    return {
        part: [entry["name"] for entry in entries]
        for part, entries in read_entries().items()
        if part.isidentifier()
    }


def format_catalogue(parts: Mapping[str, Collection]) -> str:
    """Return the content of tasks.jsonl: a line of JSON for each task. ``parts`` has the tasks of each
    module or runbook script."""
    entries = (
        CatalogueEntry(
            name=name,
            part=part,
            section=task.section.name,
            featured=task.featured,
            doc=inspect.getdoc(task) or "",
            arguments=[_serialise_argument(argument) for argument in task.get_arguments()],
        )
        for part, tasks in parts.items()
        for name, task in tasks.tasks.items()
    )
    return "".join(json.dumps(entry) + "\n" for entry in entries)


def _serialise_argument(argument: Argument) -> dict[str, Any]:
    """Return a task option as a dict for JSON: its type, and the fields that differ from Invoke's
    defaults."""
    default_argument = Argument("usual")
    fields = {name: getattr(argument, name) for name in ARGUMENT_FIELDS}
    non_default = {name: value for name, value in fields.items() if value != getattr(default_argument, name)}
    return non_default | {"kind": argument.kind.__name__}
