"""The errors that the agent of a routed network has now, by the part of it that has them.

Any thread may report. The keeper writes them into the state, where `doctor` and the monitor read them.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_MESSAGE_LENGTH = 500

_lock = threading.Lock()
_errors: dict[str, str] = {}
_listeners: list[Callable[[], None]] = []


def report_error(part: str, message: str) -> None:
    """Remember the last error of a part, and log it unless it repeats the one before. The message is shown
    without the name of the part, so it has to say what fails."""
    message = message[:MAX_MESSAGE_LENGTH]
    with _lock:
        if _errors.get(part) == message:
            return
        _errors[part] = message
    print(message, flush=True)
    _notify_listeners()


def clear_error(part: str) -> None:
    """Forget the error of a part that works again. This is cheap if it has none."""
    with _lock:
        if _errors.pop(part, None) is None:
            return
    _notify_listeners()


def current_errors() -> dict[str, str]:
    """Return the last error of each part that has not recovered."""
    with _lock:
        return dict(_errors)


def on_errors_changed(listener: Callable[[], None]) -> None:
    """Call ``listener`` after each change, in the thread that made it."""
    _listeners.append(listener)


def _notify_listeners() -> None:
    for listener in _listeners:
        listener()
