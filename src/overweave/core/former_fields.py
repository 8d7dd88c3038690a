"""Keeps the fields that released classes of facts had, and that are now in a backend's part of them.

The type checker does not see these fields, so Overweave itself can't use them.
"""

from __future__ import annotations

from dataclasses import fields, replace
from functools import partial
from inspect import Parameter, Signature
from pkgutil import resolve_name
from typing import Any, TypeVar

from .former_names import FORMER_PARAMETERS, MOVED_FIELDS, MOVED_PARTS, MOVED_PROPERTIES

T = TypeVar("T", bound=type[Any])


def keep_former_fields(cls: T) -> T:
    """Give a dataclass its released fields back: as attributes, and for its constructor and `replace`."""
    part_path, names = MOVED_FIELDS[cls.__name__]
    moved, own = names.split(), [field.name for field in fields(cls) if not field.kw_only]
    order = FORMER_PARAMETERS.get(cls.__name__, "").split() or own
    whole, initialize = MOVED_PARTS.get(cls.__name__, {}), cls.__init__

    def initialize_as_released(self: Any, *args: Any, **kwargs: Any) -> None:
        values = dict(**dict(zip(order[: len(args)], args, strict=True)), **kwargs)
        if changes := {name: values.pop(name) for name in moved if name in values}:
            kind, parts = resolve_name(part_path), values.get("parts", {})
            values["parts"] = {**parts, kind: replace(parts.get(kind) or kind(), **changes)}
        for name in whole.keys() & values.keys():
            values["parts"] = {**values.get("parts", {}), resolve_name(whole[name]): values.pop(name)}
        initialize(self, **values)

    def read_field(name: str, facts: Any) -> Any:
        return getattr(_read_part(part_path, facts), name)

    parameters = [Parameter(name, Parameter.POSITIONAL_OR_KEYWORD, default=None) for name in ("self", *order)]
    vars(initialize_as_released)["__signature__"] = Signature(parameters)
    cls.__init__ = initialize_as_released
    for name in moved:
        setattr(cls, name, property(partial(read_field, name)))
    for name, path in whole.items():
        setattr(cls, name, property(partial(_read_part, path)))
    for name, path in MOVED_PROPERTIES.get(cls.__name__, {}).items():
        setattr(cls, name, property(partial(_call_by_path, path)))
    return cls


def _read_part(path: str, facts: Any) -> Any:
    return facts.part(resolve_name(path))


def _call_by_path(path: str, facts: Any) -> Any:
    return resolve_name(path)(facts)
