"""Reads YAML safely: refuses duplicate keys and bombs, keeps text as it was typed, and knows the line of each
value.

YAML changes plain words: `1.10` becomes 1.1, `no` becomes false, and `12:30` becomes 750. Here each stays a
`Plain` text, and whoever needs a number or a flag converts it.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import yaml

from overweave.core.errors import BadInventory, InventoryError
from overweave.core.printable import one_line

from .decode import odd_characters
from .plain import DEPTH_LIMIT, Plain, given_twice, too_deep

SIZE_LIMIT = 8 << 20
"""The most characters. Ten thousand hosts with all keys have 3 million."""
VALUES_LIMIT = 1_000_000
"""The most values. An alias counts as much as what it stands for."""
TAGS = "tag:yaml.org,2002:"

TAG_OF = {yaml.ScalarNode: f"{TAGS}str", yaml.SequenceNode: f"{TAGS}seq", yaml.MappingNode: f"{TAGS}map"}

_Loader: type[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
"""libyaml's is ten times as fast, but PyYAML lacks it on some systems."""
NUMBERS_AND_FLAGS = tuple(f"{TAGS}{name}" for name in ("int", "float", "bool"))


class _Nodes(_Loader):  # type: ignore[misc]
    """Reads every plain word as text."""

    def resolve(self, kind: type[yaml.Node], value: object, implicit: object) -> str:
        return TAG_OF[kind]


class NotYaml(BadInventory):
    """The text breaks YAML's grammar."""


def compose_yaml(text: str) -> yaml.Node | None:
    """The first document, None if it is empty. Raises `NotYaml`, and `InventoryError` if too large."""
    if len(text) > SIZE_LIMIT:
        raise BadInventory(f"is larger than {SIZE_LIMIT >> 20} million characters, which no inventory is")
    if "\t" in text:
        # YAML takes a tab for the beginning of something, even if nothing follows it.
        text = "\n".join(line if line.strip(" \t") else "" for line in text.split("\n"))
    loader = _Nodes(text)
    try:
        node: yaml.Node | None = loader.get_single_node()
    except yaml.MarkedYAMLError as e:
        if "maximum nesting" in str(e.problem):
            raise too_deep() from e
        raise _not_yaml(text, e) from e
    except RecursionError as e:
        raise too_deep() from e
    except yaml.YAMLError as e:
        raise NotYaml(f"not YAML: {str(e).splitlines()[0]}") from e
    finally:
        loader.dispose()
    return node


def values_of(node: yaml.Node | None) -> Any:
    """The value of a node: a mapping, a list, a text, or None for nothing. Raises `InventoryError`."""
    return None if node is None else _Values().of(node, 0)


class _Values:
    def __init__(self) -> None:
        self._count = 0
        self._read: dict[int, tuple[Any, int] | None] = {}
        """For each node, its value and the number of values in that. None while the node is being read."""

    def of(self, node: yaml.Node, depth: int) -> Any:
        if isinstance(node, yaml.ScalarNode):
            self._add(1)
            return _scalar(node)
        if depth > DEPTH_LIMIT:
            raise too_deep()
        if id(node) in self._read:
            known = self._read[id(node)]
            if known is None:
                raise BadInventory(f"line {_line(node)}: an alias stands for what it is in")
            self._add(known[1])
            return known[0]
        before = self._count
        self._add(1)
        self._read[id(node)] = None
        value = self._collection(node, depth + 1)
        self._read[id(node)] = value, self._count - before
        return value

    def _collection(self, node: yaml.Node, depth: int) -> Any:
        if node.tag not in (f"{TAGS}map", f"{TAGS}seq"):
            raise _unknown_tag(node)
        if isinstance(node, yaml.SequenceNode):
            return [self.of(item, depth) for item in node.value]
        mapping: dict[str, Any] = {}
        inherited: dict[str, Any] = {}
        for key_node, value_node in node.value:
            if not isinstance(key_node, yaml.ScalarNode) or not key_node.value:
                raise BadInventory(f"line {_line(key_node)}: a key must be a plain word")
            key = key_node.value
            if key == "<<" and not key_node.style:
                for other in value_node.value if isinstance(value_node, yaml.SequenceNode) else [value_node]:
                    inherited = self._common(other, depth) | inherited
                continue
            if key in mapping:
                raise given_twice(key, f"line {_line(key_node)}: ")
            mapping[key] = self.of(value_node, depth)
        return inherited | mapping

    def _common(self, node: yaml.Node, depth: int) -> dict[str, Any]:
        values = self.of(node, depth)
        if not isinstance(values, dict):
            raise BadInventory(f"line {_line(node)}: `<<` takes a mapping, as in `<<: *common`")
        return values

    def _add(self, count: int) -> None:
        self._count += count
        if self._count > VALUES_LIMIT:
            raise BadInventory(f"has more than {VALUES_LIMIT} values, which no inventory has")


def _scalar(node: yaml.ScalarNode) -> str | None:
    text: str = node.value
    if node.tag == f"{TAGS}str":
        return text if node.style else (Plain(text) if text else None)
    if node.tag in (*NUMBERS_AND_FLAGS, f"{TAGS}null"):
        return Plain(text)
    raise _unknown_tag(node)


def line_of(text: str, where: str) -> int | None:
    """The line, from 1, of the value at a path such as ``hosts.web2.address``; None if there is none."""
    try:
        node = compose_yaml(text)
    except InventoryError:
        return None
    line = None
    while where and node is not None:
        if isinstance(node, yaml.SequenceNode):
            number, _, rest = where.partition(".")
            child = node.value[int(number)] if number.isdigit() and int(number) < len(node.value) else None
            key = child
        else:
            pairs = node.value if isinstance(node, yaml.MappingNode) else []
            # Names of hosts may contain dots.
            key, child, name = next(
                ((k, v, k.value) for k, v in pairs if f"{where}.".startswith(f"{k.value}.")), (None, None, "")
            )
            rest = where[len(name) + 1 :]
        if key is None:
            break
        line, node, where = _line(key), child, rest
    return line


class Lines(NamedTuple):
    """Line numbers, from 1. ``shared``: something else is on these lines, too."""

    first: int
    last: int
    shared: bool = False


def lines_of(text: str, name: str) -> Lines | None:
    """The lines of a host in a valid inventory. None if the inventory does not name the host, defines it by
    an alias, or is another tool's."""
    try:
        hosts = _entry(compose_yaml(text), "hosts")
    except InventoryError:
        return None
    if not hosts or not (host := _entry(hosts[1], name)):
        return None
    at, node = host
    first, end = at.start_mark.line, node.end_mark
    if node.start_mark.index < at.start_mark.index:
        return None
    lines = text.split("\n")
    # A block that ends by its indent ends where the next thing begins.
    outdented = isinstance(node, yaml.MappingNode) and not node.flow_style and end.index < len(text)
    last = min(end.line - outdented, len(lines) - 1)
    while last > first and (not lines[last].strip() or lines[last].lstrip().startswith("#")):
        last -= 1
    before = lines[first][: at.start_mark.column]
    after = "" if outdented or end.line != last else lines[last][end.column :].partition("#")[0]
    return Lines(first + 1, last + 1, shared=bool(before.strip() or after.strip(" \t,")))


def _entry(node: yaml.Node | None, key: str) -> tuple[yaml.Node, yaml.Node] | None:
    pairs = node.value if isinstance(node, yaml.MappingNode) else []
    return next(((k, v) for k, v in pairs if isinstance(k, yaml.ScalarNode) and k.value == key), None)


def _not_yaml(text: str, error: yaml.MarkedYAMLError) -> NotYaml:
    mark = error.problem_mark or error.context_mark
    at = mark.line if mark else 0
    lines = text.split("\n")
    # After an odd character in a key, YAML finds the next line wrong.
    for number in range(at, max(-1, at - 3), -1):
        line = lines[number] if number < len(lines) else ""
        indent = line[: len(line) - len(line.lstrip())]
        for column, name in odd_characters(line):
            if name.startswith("a tab ") and column >= len(indent):
                continue
            return NotYaml(
                f"line {number + 1}, character {column + 1}: {name}, which YAML does not take there",
                hint="type a plain one" if column >= len(indent) else "indent with blanks",
            )
    return NotYaml(f"line {at + 1}: not YAML: {error.problem}")


def _line(node: yaml.Node) -> int:
    return int(node.start_mark.line) + 1


def _unknown_tag(node: yaml.Node) -> InventoryError:
    tag = node.tag.replace(TAGS, "!!")
    return BadInventory(f"line {_line(node)}: {one_line(tag, 60)} means nothing here", hint="remove it")


def typed_text(value: str) -> str:
    """``1.10`` is 1.1 to YAML, ``no`` is False and ``12:30`` is 750. Overweave 0.1.0 gave networks their
    labels and options in this form, and those networks are still there."""
    loader: Any = yaml.SafeLoader("")
    tag = loader.resolve(yaml.ScalarNode, value, (True, False))
    if tag not in NUMBERS_AND_FLAGS:
        return value
    try:
        return str(loader.construct_object(yaml.ScalarNode(tag, value)))
    except ValueError:  # such as 0b_
        return value
