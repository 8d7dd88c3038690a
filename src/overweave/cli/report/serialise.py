"""Turns values into JSON's types. A dataclass has its fields as keys, unless its type is registered with
`plain`. tests/unit/cli/report/keys.txt has the keys of all reports."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from datetime import datetime
from enum import Enum
from functools import singledispatch
from typing import Any

from overweave.remote.audit import stamp

VERSION = 1
"""Rises when a key changes its meaning or disappears. New keys don't raise it."""
ATTRIBUTES = {"from": "source", "to": "target"}
"""The attributes for keys that Python can't have as names."""
Data = dict[str, Any]


@singledispatch
def plain(value: Any) -> Any:
    match value:
        case Enum():
            return value.value
        case datetime():
            return stamp(value)
        case Mapping():
            return {key: plain(item) for key, item in value.items()}
        case tuple() | list():
            return [plain(item) for item in value]
        case frozenset():
            return sorted(value)
    return all_keys(value) if is_dataclass(value) else value


def keys(source: object, names: str = "", /, **values: object) -> Data:
    """A JSON object: the attributes of ``source`` that ``names`` lists, in this order. ``values`` replace
    some of them, or come after them."""
    picked = {
        name: values[name] if name in values else getattr(source, ATTRIBUTES.get(name, name))
        for name in names.split()
    }
    return {name: plain(value) for name, value in (picked | values).items()}


def all_keys(source: Any, /, **values: object) -> Data:
    """`keys` for all fields of a dataclass."""
    return keys(source, " ".join(field.name for field in fields(source)), **values)


def report(kind: str, source: object = None, names: str = "", /, **values: object) -> Data:
    """`keys`, after those that every report begins with. ``seconds`` is rounded to milliseconds."""
    whole: Data = {"version": VERSION, "kind": kind} | keys(source, names, **values)
    if whole.get("seconds") is not None:
        whole["seconds"] = round(whole["seconds"], 3)
    return whole
