"""Reads the files of a Compose project, and remembers the line of each value for messages."""

from __future__ import annotations

from pathlib import Path
from typing import Any, NamedTuple

import yaml

from overweave.core.errors import InventoryError, UsageError
from overweave.core.printable import to_safe_line
from overweave.inventory.decode import decode_text
from overweave.inventory.expansion import Budget, TooManyValues
from overweave.inventory.yaml_text import TAG_BY_NODE_TYPE, NodeConverter, TextLoader, compose_yaml

MAX_FILE_BYTES = 4 << 20
NOUN = "Compose project"
NULL_WORDS = ("null", "Null", "NULL", "~")


class LocatedText(str):
    """A text of a file. ``where`` is the file and the line."""

    # A dictionary for each text would treble a project's memory.
    __slots__ = ("where",)
    where: str


class Replacement(NamedTuple):
    """A value with the tag ``!override`` or, as None, ``!reset``. It is not merged with an earlier value."""

    value: Any


class ComposeError(UsageError):
    """A Compose project can't be read, or can't span hosts. Messages never quote the value of a variable."""

    usual_hint = "correct the file; `docker compose config` checks it"

    def __init__(self, message: str, *, hint: str = "") -> None:
        # Names and paths may have line breaks.
        super().__init__(to_safe_line(message, 1000), hint=hint)


class LimitExceeded(ComposeError):
    """A project is too large to be read."""


class ProjectBudget(Budget):
    """The budget of a project's files and variables."""

    def __init__(self) -> None:
        super().__init__(NOUN)

    def spend_at(self, where: object, values: int) -> None:
        """Raises `LimitExceeded` past the limit, which names the place."""
        try:
            self.spend(values)
        except TooManyValues as e:
            raise _adapt_error(where, e) from e


class UnresolvedText(LocatedText):
    """A text whose variables could not be replaced. The ``error`` counts only if the text is in use."""

    __slots__ = ("error",)
    error: ComposeError


def locate_text(text: str, where: str) -> LocatedText:
    located = LocatedText(text)
    located.where = where
    return located


def get_location(value: object, default: object) -> str:
    """Return the file and line of a value, or ``default`` if they are not known."""
    return value.where if isinstance(value, LocatedText) else str(default)


def read_project_file(path: Path, *, any_bytes: bool = False) -> str:
    """Return the text of a Compose file or an env file. Compose takes ``any_bytes`` in the latter.
    Raises `ComposeError`."""
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise LimitExceeded(f"{path} is larger than {MAX_FILE_BYTES >> 20} MB", hint="split the project")
        return decode_text(data, "surrogateescape" if any_bytes else "strict")
    except OSError as e:
        hint = "the project's files must be on this machine, too"
        raise ComposeError(f"{path} can't be read: {e.strerror}", hint=hint) from e
    except InventoryError as e:
        raise _adapt_error(path, e) from e


def read_document(path: Path, budget: ProjectBudget | None = None) -> dict[str, Any]:
    """Parse a Compose file, without interpolation. Raises `ComposeError`."""
    return parse_document(read_project_file(path), path, budget)


def parse_document(text: str, path: Path, budget: ProjectBudget | None = None) -> dict[str, Any]:
    """Do what `read_document` does, given the file's text."""
    try:
        # Compose refuses an empty document, too.
        node = compose_yaml(text, NOUN, skips_empty=False)
        document = _LocatingConverter(path, budget or ProjectBudget()).convert(node, 0) if node else {}
    except InventoryError as e:
        raise _adapt_error(path, e) from e
    if not isinstance(document, dict):
        raise ComposeError(f"{path} is no Compose file: it has no key `services:`")
    return document


def list_top_keys(path: Path) -> set[str]:
    """Return the outermost keys of any YAML file, or none if it can't be read."""
    try:
        nodes = list(yaml.compose_all(decode_text(path.read_bytes()), TextLoader))
    except (OSError, yaml.YAMLError, RecursionError, InventoryError):
        return set()
    keys = (key for node in nodes if isinstance(node, yaml.MappingNode) for key, _ in node.value)
    return {key.value for key in keys if isinstance(key, yaml.ScalarNode)}


def _adapt_error(path: object, error: InventoryError) -> ComposeError:
    """Turn an error of the inventory's YAML reader into one about a Compose file."""
    if isinstance(error, TooManyValues):
        return LimitExceeded(f"{path}: {error.message}", hint=error.hint)
    if "another document" in error.message:
        line = error.message.partition(":")[0]
        hint = (
            "remove a `---` that nothing follows; or give each a file of its own, and name them as "
            "--compose BASE:OVERRIDE"
        )
        return ComposeError(f"{path}, {line}: the file has several documents", hint=hint)
    return ComposeError(f"{path}: {error.message}", hint="" if error.hint == error.usual_hint else error.hint)


class _LocatingConverter(NodeConverter):
    """Converts YAML nodes to values whose texts know their line, and accepts Compose's tags."""

    def __init__(self, path: Path, budget: Budget) -> None:
        super().__init__(budget)
        self._path = path

    def convert(self, node: yaml.Node, depth: int) -> Any:
        if node.tag == "!reset":
            self._budget.spend(1)
            return Replacement(None)
        if node.tag == "!override":
            node.tag = TAG_BY_NODE_TYPE[type(node)]
            value, node.tag = self.convert(node, depth), "!override"
            return Replacement(value)
        value = super().convert(node, depth)
        if not isinstance(node, yaml.ScalarNode):
            return value
        if value is None or (value in NULL_WORDS and not node.style):
            return None
        return self.convert_key(node)

    def convert_key(self, node: yaml.ScalarNode) -> str:
        return locate_text(node.value, f"{self._path}, line {node.start_mark.line + 1}")
