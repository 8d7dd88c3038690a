"""Lets shared facts carry those of a backend without knowing their type."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field, replace
from functools import cached_property
from typing import Any, Self, TypeVar, cast

from overweave.core.frozen import frozen

P = TypeVar("P")


@frozen
class FactsWithParts:
    """Facts to which a backend adds its own *part*: a value of a class whose fields all have defaults."""

    parts: Mapping[type, Any] = field(default_factory=dict, kw_only=True)

    def part(self, kind: type[P]) -> P:
        """Return the part of this class; an empty one if it was not gathered."""
        return self.parts.get(kind) or kind()

    def with_part(self, kind: type[Any], **changes: Any) -> Self:
        """Return the facts with these fields of a part changed."""
        return replace(self, parts={**self.parts, kind: replace(self.part(kind), **changes)})

    def derive(self, compute: Callable[[Self], P]) -> P:
        """Return ``compute(self)``, computed only once: a backend's equivalent of a cached property."""
        if compute not in self._derived:
            self._derived[compute] = compute(self)
        return cast(P, self._derived[compute])

    @cached_property
    def _derived(self) -> dict[object, object]:
        return {}
