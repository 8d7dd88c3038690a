"""Does work that mostly waits side by side. A minimal Python lacks concurrent.futures."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

Item = TypeVar("Item")
Value = TypeVar("Value")


def map_side_by_side(work: Callable[[Item], Value], items: Sequence[Item], width: int = 8) -> list[Value]:
    """Return the value for each item, from up to ``width`` threads. Raises the first error, when the others
    have finished. The work must not use the engine's client, which serves one thread."""
    values: dict[int, Value] = {}
    errors: list[Exception] = []
    waiting = iter(range(len(items)))

    def work_in_thread() -> None:
        for index in waiting:
            try:
                values[index] = work(items[index])
            except Exception as e:
                errors.append(e)

    threads = [threading.Thread(target=work_in_thread, daemon=True) for _ in items[:width]]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]
    return [values[index] for index in range(len(items))]
