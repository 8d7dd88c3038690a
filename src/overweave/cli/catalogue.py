"""What `--list`, `--help` and completion show of our tasks, without their modules: these take a second to
import. `python -m overweave.cli.collection` writes the file, and a test holds it to the code.
"""

from __future__ import annotations

import inspect
import json
import zlib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypedDict

from invoke.collection import Collection
from invoke.parser.argument import Argument

from overweave.core.grouping import grouped

from .executor import ClusterTask, Section
from .find_runbooks import source_of

FILE = Path(__file__).with_name("tasks.jsonl")
KINDS: dict[str, Any] = {kind.__name__: kind for kind in (str, int, float, bool, list)}
FIELDS = ("names", "default", "help", "positional", "optional", "incrementable", "attr_name")


class Entry(TypedDict):
    """A task. ``part`` is its module, or the `key_of` its runbook."""

    name: str
    part: str
    section: str
    featured: int
    doc: str
    arguments: list[dict[str, Any]]


class Listed(ClusterTask):
    """A placeholder for a task whose module is not imported. It has options only if the command line
    ``names`` it, because Invoke copies all options of all tasks several times."""

    def __init__(self, entry: Entry, load: Callable[[], Collection], *, names: bool) -> None:
        def body(c: object) -> None: ...

        body.__doc__ = entry["doc"]
        super().__init__(
            body, name=entry["name"], section=Section[entry["section"]], featured=entry["featured"]
        )
        self._load = load
        self._arguments = entry["arguments"] if names else []

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Argument]:
        return [Argument(**fields | {"kind": KINDS[fields["kind"]]}) for fields in self._arguments]

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._load()[self.name](*args, **kwargs)


def key_of(runbook: Path) -> str:
    """Changes with the content: people edit the runbooks of a checkout, and must see their own words."""
    return f"{runbook.name} {zlib.crc32(source_of(runbook)):08x}"


def read() -> dict[str, list[Entry]]:
    """The tasks of each part."""
    return grouped((entry["part"], entry) for entry in map(json.loads, FILE.read_bytes().splitlines()))


def modules() -> dict[str, list[str]]:
    """The modules of this package that have tasks, and the names of these."""
    return {part: [entry["name"] for entry in its] for part, its in read().items() if part.isidentifier()}


def text(parts: Mapping[str, Collection]) -> str:
    """The content of the file: a line for each task."""
    entries = (
        Entry(
            name=name,
            part=part,
            section=task.section.name,
            featured=task.featured,
            doc=inspect.getdoc(task) or "",
            arguments=[_fields(argument) for argument in task.get_arguments()],
        )
        for part, tasks in parts.items()
        for name, task in tasks.tasks.items()
    )
    return "".join(json.dumps(entry) + "\n" for entry in entries)


def _fields(argument: Argument) -> dict[str, Any]:
    usual = Argument("usual")
    fields = {name: getattr(argument, name) for name in FIELDS}
    unusual = {name: value for name, value in fields.items() if value != getattr(usual, name)}
    return unusual | {"kind": argument.kind.__name__}
