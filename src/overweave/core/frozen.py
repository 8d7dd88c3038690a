"""Frozen dataclasses that cost nothing until they are used.

`dataclass` compiles six methods for each class. A command imports hundreds of classes and uses a quarter of
them: compiling all took a fifth of a deployment with nothing to do.
"""

from __future__ import annotations

import threading
from dataclasses import Field, dataclass, field
from typing import Any, TypeVar, dataclass_transform

T = TypeVar("T")
_building = threading.RLock()


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen(cls: type[T]) -> type[T]:
    """``dataclass(frozen=True)``, applied when the first instance is created or the fields are read."""
    deferred = _Deferred(cls)
    cls.__dataclass_fields__ = deferred  # type: ignore[attr-defined]
    cls.__new__ = deferred.first_instance  # type: ignore[method-assign,assignment]
    return cls


class _Deferred:
    def __init__(self, cls: Any) -> None:
        self._cls = cls

    def __get__(self, instance: object, owner: type) -> dict[str, Field[Any]]:
        return self._build()

    def first_instance(self, cls: type[T], /, *args: object, **kwargs: object) -> T:
        self._build()
        return _new(cls)

    def _build(self) -> dict[str, Field[Any]]:
        with _building:
            if vars(self._cls)["__dataclass_fields__"] is self:
                dataclass(self._cls, frozen=True)
                # Last, so that other threads wait for the lock until here. CPython can't delete a __new__.
                self._cls.__new__ = _new
        fields: dict[str, Field[Any]] = self._cls.__dataclass_fields__
        return fields


def _new(cls: type[T], /, *args: object, **kwargs: object) -> T:
    return object.__new__(cls)
