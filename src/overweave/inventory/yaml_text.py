"""Reads YAML safely: refuses duplicate keys and bombs, keeps text as it was typed, and knows the line of each
value.

YAML changes plain words: `1.10` becomes 1.1, `no` becomes false, and `12:30` becomes 750. Here each stays a
`PlainScalar` text, and whoever needs a number or a flag converts it.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import yaml
from yaml.composer import Composer

from overweave.core.errors import BadInventory, InventoryError
from overweave.core.printable import to_safe_line

from .decode import find_odd_characters
from .expansion import Budget, weigh_text
from .plain import DEPTH_LIMIT, PlainScalar, make_duplicate_key_error, make_too_deep_error
from .yaml_anchors import mask_anchors

SIZE_LIMIT = 8 << 20
"""The maximum number of characters. Ten thousand hosts with all keys have 3 million."""
TAG_PREFIX = "tag:yaml.org,2002:"

TAG_BY_NODE_TYPE = {
    yaml.ScalarNode: f"{TAG_PREFIX}str",
    yaml.SequenceNode: f"{TAG_PREFIX}seq",
    yaml.MappingNode: f"{TAG_PREFIX}map",
}
NUMBER_AND_BOOL_TAGS = tuple(f"{TAG_PREFIX}{name}" for name in ("int", "float", "bool"))


class TextLoader(Composer, yaml.CBaseLoader):
    """Builds a tree in which every scalar is a string. libyaml parses, but Python's composer takes the place
    of its own, which refuses an anchor that is defined again. YAML and Compose allow that."""

    def __init__(self, text: str, noun: str = "inventory") -> None:
        masked, names = mask_anchors(text, Budget(noun))
        yaml.CBaseLoader.__init__(self, masked)
        Composer.__init__(self)
        self._anchor_names = iter(names)
        self._budget = Budget(noun)

    def compose_node(self, parent: Any, index: Any) -> Any:
        # A node takes 900 bytes, so the limit must hold before the tree is whole.
        self._budget.spend(1)
        event: Any = self.peek_event()
        if event.anchor:
            event.anchor = next(self._anchor_names, event.anchor)
        if event.anchor and not isinstance(event, yaml.AliasEvent):
            self.anchors.pop(event.anchor, None)
        return super().compose_node(parent, index)

    def get_filled_node(self) -> yaml.Node | None:
        """Return the only document that has anything in it, as between two lines of `---`."""
        filled = None
        while self.check_node():
            node: Any = self.get_node()
            if isinstance(node, yaml.ScalarNode) and not (node.value or node.style):
                continue
            if filled:
                raise BadInventory(
                    f"line {_get_line_number(node)}: a second document begins here",
                    hint="remove the `---` before it, or give each a file of its own",
                )
            filled = node
        return filled


class NotYaml(BadInventory):
    """The text breaks YAML's grammar."""


def compose_yaml(text: str, noun: str = "inventory", *, skips_empty: bool = True) -> yaml.Node | None:
    """Parse the document into a tree of nodes, or return None if it is empty. With ``skips_empty``, empty
    documents may stand around it. Raises `NotYaml`, and `InventoryError` if it is too large."""
    if len(text) > SIZE_LIMIT:
        raise BadInventory(f"is larger than {SIZE_LIMIT >> 20} million characters, which no inventory is")
    if "\t" in text:
        # YAML takes a tab for the beginning of something, even if nothing follows it.
        text = "\n".join(line if line.strip(" \t") else "" for line in text.split("\n"))
    try:
        loader = TextLoader(text, noun)
        return loader.get_filled_node() if skips_empty else loader.get_single_node()
    except yaml.MarkedYAMLError as e:
        if "maximum nesting" in str(e.problem):
            raise make_too_deep_error() from e
        raise _explain_syntax_error(text, e) from e
    except RecursionError as e:
        raise make_too_deep_error() from e
    except yaml.YAMLError as e:
        raise NotYaml(f"not YAML: {str(e).splitlines()[0]}") from e


def node_to_value(node: yaml.Node | None) -> Any:
    """Convert a node to a mapping, a list, a text, or None for nothing. Raises `InventoryError`."""
    return None if node is None else NodeConverter(Budget()).convert(node, 0)


class _Converted(NamedTuple):
    """A collection, the number of values that it counts for, and the levels below it."""

    value: Any
    size: int
    height: int


class NodeConverter:
    """Converts YAML nodes to values, and limits their depth and their number with aliases expanded."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._deepest = 0
        self._read: dict[int, _Converted | None] = {}
        """By node. None while the node is being read."""

    def convert(self, node: yaml.Node, depth: int) -> Any:
        """Return the value of a node. A collection that several aliases refer to is converted only once."""
        if isinstance(node, yaml.ScalarNode):
            self._budget.spend(1 + weigh_text(node.value))
            return _convert_scalar(node)
        if id(node) in self._read:
            cached = self._read[id(node)]
            if cached is None:
                raise BadInventory(f"line {_get_line_number(node)}: an alias stands for what it is in")
            self._budget.spend(cached.size)
            self._reach_depth(depth + cached.height)
            return cached.value
        spent_before, deepest_before, self._deepest = self._budget.spent, self._deepest, 0
        self._reach_depth(depth)
        self._budget.spend(1)
        self._read[id(node)] = None
        value = self._convert_collection(node, depth + 1)
        self._read[id(node)] = _Converted(value, self._budget.spent - spent_before, self._deepest - depth)
        self._reach_depth(deepest_before)
        return value

    def _reach_depth(self, depth: int) -> None:
        if depth > DEPTH_LIMIT:
            raise make_too_deep_error()
        self._deepest = max(self._deepest, depth)

    def convert_key(self, node: yaml.ScalarNode) -> str:
        return str(node.value)

    def _convert_collection(self, node: yaml.Node, depth: int) -> Any:
        """Convert a YAML sequence to a list, or a mapping to a dict. Applies ``<<`` merges, and refuses
        duplicate keys."""
        if node.tag not in (f"{TAG_PREFIX}map", f"{TAG_PREFIX}seq"):
            raise _make_unknown_tag_error(node)
        if isinstance(node, yaml.SequenceNode):
            return [self.convert(item, depth) for item in node.value]
        mapping: dict[str, Any] = {}
        merged: list[dict[str, Any]] = []
        for key_node, value_node in node.value:
            if not isinstance(key_node, yaml.ScalarNode) or not key_node.value:
                raise BadInventory(f"line {_get_line_number(key_node)}: a key must be a plain word")
            key = key_node.value
            if key == "<<" and not key_node.style:
                for other in value_node.value if isinstance(value_node, yaml.SequenceNode) else [value_node]:
                    merged.append(self._convert_merged_mapping(other, depth))
                continue
            if key in mapping:
                raise make_duplicate_key_error(key, f"line {_get_line_number(key_node)}: ")
            self._budget.spend(weigh_text(key))
            mapping[self.convert_key(key_node)] = self.convert(value_node, depth)
        return (
            {key: value for part in (*reversed(merged), mapping) for key, value in part.items()}
            if merged
            else mapping
        )

    def _convert_merged_mapping(self, node: yaml.Node, depth: int) -> dict[str, Any]:
        """Convert the value of a YAML merge key (``<<``), which must be a mapping."""
        values = self.convert(node, depth)
        if not isinstance(values, dict):
            raise BadInventory(f"line {_get_line_number(node)}: `<<` takes a mapping, as in `<<: *common`")
        return values


def _convert_scalar(node: yaml.ScalarNode) -> str | None:
    """Return a YAML scalar as text: a `PlainScalar` if it is unquoted, and None if nothing was written."""
    text: str = node.value
    if node.tag == f"{TAG_PREFIX}str":
        return text if node.style else (PlainScalar(text) if text else None)
    if node.tag in (*NUMBER_AND_BOOL_TAGS, f"{TAG_PREFIX}null"):
        return PlainScalar(text)
    raise _make_unknown_tag_error(node)


def find_key_line(text: str, key_path: str) -> int | None:
    """Return the line, from 1, of the value at a path such as ``hosts.web2.address``.

    If only the start of the path exists, that part's line is returned; if nothing of it does, None.
    """
    try:
        node = compose_yaml(text)
    except InventoryError:
        return None
    line = None
    while key_path and node is not None:
        if isinstance(node, yaml.SequenceNode):
            number, _, rest = key_path.partition(".")
            child = node.value[int(number)] if number.isdecimal() and int(number) < len(node.value) else None
            key = child
        else:
            pairs = node.value if isinstance(node, yaml.MappingNode) else []
            # Names of hosts may contain dots.
            key, child, name = next(
                ((k, v, k.value) for k, v in pairs if f"{key_path}.".startswith(f"{k.value}.")),
                (None, None, ""),
            )
            rest = key_path[len(name) + 1 :]
        if key is None:
            break
        line, node, key_path = _get_line_number(key), child, rest
    return line


class LineRange(NamedTuple):
    """The lines, counted from 1, that a host's entry takes in an inventory file. ``shared`` means that other
    YAML content is on these lines, too."""

    first: int
    last: int
    shared: bool = False


def find_host_lines(text: str, name: str) -> LineRange | None:
    """Return the lines of a host in a valid inventory.

    The result is None if the inventory does not name the host, defines it by an alias, or is another tool's.
    """
    try:
        hosts = _find_mapping_entry(compose_yaml(text), "hosts")
    except InventoryError:
        return None
    if not hosts or not (host := _find_mapping_entry(hosts[1], name)):
        return None
    key_node, node = host
    first, end = key_node.start_mark.line, node.end_mark
    if node.start_mark.index < key_node.start_mark.index:
        return None
    lines = text.split("\n")
    # A block that ends by its indent ends where the next thing begins.
    outdented = isinstance(node, yaml.MappingNode) and not node.flow_style and end.index < len(text)
    last = min(end.line - outdented, len(lines) - 1)
    while last > first and (not lines[last].strip() or lines[last].lstrip().startswith("#")):
        last -= 1
    before = lines[first][: key_node.start_mark.column]
    after = "" if outdented or end.line != last else lines[last][end.column :].partition("#")[0]
    return LineRange(first + 1, last + 1, shared=bool(before.strip() or after.strip(" \t,")))


def _find_mapping_entry(node: yaml.Node | None, key: str) -> tuple[yaml.Node, yaml.Node] | None:
    pairs = node.value if isinstance(node, yaml.MappingNode) else []
    return next(((k, v) for k, v in pairs if isinstance(k, yaml.ScalarNode) and k.value == key), None)


def _explain_syntax_error(text: str, error: yaml.MarkedYAMLError) -> NotYaml:
    mark = error.problem_mark or error.context_mark
    error_line = mark.line if mark else 0
    lines = text.split("\n")
    # After an odd character in a key, YAML finds the next line wrong.
    for number in range(error_line, max(-1, error_line - 3), -1):
        line = lines[number] if number < len(lines) else ""
        indent = line[: len(line) - len(line.lstrip())]
        for column, name in find_odd_characters(line):
            if name.startswith("a tab ") and column >= len(indent):
                continue
            return NotYaml(
                f"line {number + 1}, character {column + 1}: {name}, which YAML does not take there",
                hint="type a plain one" if column >= len(indent) else "indent with blanks",
            )
    return NotYaml(f"line {error_line + 1}: not YAML: {error.problem}")


def _get_line_number(node: yaml.Node) -> int:
    return int(node.start_mark.line) + 1


def _make_unknown_tag_error(node: yaml.Node) -> InventoryError:
    tag = node.tag.replace(TAG_PREFIX, "!!")
    return BadInventory(
        f"line {_get_line_number(node)}: {to_safe_line(tag, 60)} means nothing here", hint="remove it"
    )


def apply_yaml_coercion(value: str) -> str:
    """Return what a string becomes if YAML parses it as a number or boolean and it is printed again. Other
    strings stay as they are.

    ``1.10`` becomes ``1.1``, ``no`` becomes ``False`` and ``12:30`` becomes ``750``. This serves to
    recognise existing networks from Overweave 0.1.0, which converted labels and options in this way.
    """
    loader: Any = yaml.SafeLoader("")
    tag = loader.resolve(yaml.ScalarNode, value, (True, False))
    if tag not in NUMBER_AND_BOOL_TAGS:
        return value
    try:
        return str(loader.construct_object(yaml.ScalarNode(tag, value)))
    except ValueError:  # such as 0b_
        return value


def drop_comments(text: str) -> str:
    """Return YAML that Overweave has written, with its values alone."""
    return str(yaml.safe_dump(yaml.safe_load(text), sort_keys=False, allow_unicode=True, width=1 << 20))
