"""Values as a text has them, before a schema gives them types. Needs no pydantic."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import Any

from overweave.core.errors import BadInventory, InventoryError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line

DEPTH_LIMIT = 100
"""The deepest that values may be nested."""
OCTET = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
FOUR_NUMBERS = r"\d+(?:\.\d+){3}"
PLAIN_HOST = re.compile(rf"{OCTET}(?:\.{OCTET}){{3}}|(?!{FOUR_NUMBERS}\Z)[A-Za-z0-9][A-Za-z0-9_.-]{{0,252}}")
"""Matches nearly all names of hosts, so that checking ten thousand takes no time."""
NATIVE_FORMAT = "an Overweave inventory"
INTEGER_PATTERN = re.compile(r"([+-]?\d{1,300})(?:\.0*)?")


def make_too_deep_error() -> InventoryError:
    """Return the error for an inventory whose values are nested too deeply."""
    return BadInventory(f"has values in one another more than {DEPTH_LIMIT} levels deep")


def make_duplicate_key_error(key: str, prefix: str = "") -> InventoryError:
    """Return the error for a key that occurs twice in a mapping. The message starts with ``prefix``."""
    return BadInventory(f"{prefix}'{to_safe_line(key, 60)}' is given twice", hint="keep one of them")


class PlainScalar(str):
    """An unquoted YAML or JSON value, kept as the text that was typed until the schema gives it a type:
    ``1.10``, ``no``, ``22``."""

    __slots__ = ()

    def __repr__(self) -> str:
        """Return the value as messages show it: quoted, unless it is an integer."""
        return str(self) if INTEGER_PATTERN.fullmatch(self) else super().__repr__()


@frozen
class RawInventory:
    """An inventory after parsing and before validation.

    - ``format``: the name of the format, such as "an Ansible inventory".
    - ``data``: the inventory's content, as a mapping.
    - ``groups``: the hosts of each named group.
    - ``unusable``: the error for each host of another tool's inventory that Overweave can't use.
    - ``left_out``: the reason for each host that is skipped on purpose, such as Ansible's local machine.
    - ``ssh_config``: the inventory's text, if it is an ssh configuration.
    """

    format: str
    data: Mapping[str, Any]
    groups: Mapping[str, Sequence[str]] = field(default_factory=dict)
    unusable: Mapping[str, InventoryError] = field(default_factory=dict)
    left_out: Mapping[str, InventoryError] = field(default_factory=dict)
    ssh_config: str = ""

    @property
    def is_native_format(self) -> bool:
        """Whether the inventory is in Overweave's format, and not in another tool's."""
        return self.format == NATIVE_FORMAT
