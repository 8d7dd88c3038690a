"""Frozen dataclasses that cost nothing until they are used.

`dataclass` compiles six methods for each class. A command imports hundreds of classes and uses a quarter of
them: compiling all adds 15 to 25 % to the processor time of a run with nothing to do.
"""

from __future__ import annotations

import threading
from dataclasses import Field, dataclass, field, fields
from operator import attrgetter
from typing import Any, TypeVar, dataclass_transform

T = TypeVar("T")
_build_lock = threading.RLock()


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen(cls: type[T]) -> type[T]:
    """Apply ``dataclass(frozen=True)`` lazily: when the first instance is created or the fields are read."""
    deferred = _DeferredDataclass(cls)
    cls.__dataclass_fields__ = deferred  # type: ignore[attr-defined]
    cls.__new__ = deferred.create_first_instance  # type: ignore[method-assign,assignment]
    return cls


class _DeferredDataclass:
    """A placeholder for a class's dataclass fields, which builds the dataclass on first use."""

    def __init__(self, cls: Any) -> None:
        self._cls = cls

    def __get__(self, instance: object, owner: type) -> dict[str, Field[Any]]:
        """Return the class's ``__dataclass_fields__``, building the dataclass first if needed."""
        return self._build_dataclass()

    def create_first_instance(self, cls: type[T], /, *args: object, **kwargs: object) -> T:
        """Build the dataclass and allocate an instance. This is the class's ``__new__`` until it is built."""
        self._build_dataclass()
        return _allocate_instance(cls)

    def _build_dataclass(self) -> dict[str, Field[Any]]:
        """Turn the class into a frozen dataclass unless that is done already, and return its fields."""
        with _build_lock:
            if vars(self._cls)["__dataclass_fields__"] is self:
                dataclass(self._cls, frozen=True, eq=False, repr=False)
                _add_value_methods(self._cls)
                # Last, so that other threads wait for the lock until here. CPython can't delete a __new__.
                self._cls.__new__ = _allocate_instance
        built: dict[str, Field[Any]] = self._cls.__dataclass_fields__
        return built


def _add_value_methods(cls: Any) -> None:
    """Add the comparison, hash and text that `dataclass` would compile, unless the class has its own."""
    get_values = attrgetter("__class__", *(one.name for one in fields(cls) if one.compare))
    get_hashed = attrgetter(
        "__class__", *(one.name for one in fields(cls) if one.compare and one.hash is not False)
    )
    shown = [one.name for one in fields(cls) if one.repr]

    def compare(self: object, other: object) -> Any:
        return get_values(self) == get_values(other) if type(other) is type(self) else NotImplemented

    def describe(self: object) -> str:
        return f"{type(self).__qualname__}({', '.join(f'{name}={getattr(self, name)!r}' for name in shown)})"

    methods = {"__eq__": compare, "__hash__": lambda self: hash(get_hashed(self)), "__repr__": describe}
    for name, method in methods.items():
        if vars(cls).get(name) is None:
            setattr(cls, name, method)


def _allocate_instance(cls: type[T], /, *args: object, **kwargs: object) -> T:
    """Return an uninitialised instance. This is the class's ``__new__`` once the dataclass is built."""
    return object.__new__(cls)
