"""Decides which running containers should get no new requests. Names and the fleet socket share this rule.

A container is withdrawn once it has got its stop signal, or while an update hides it: a new one until it is
healthy, and an old one while it drains. One that has passed its health check for an update counts as healthy
while Docker still calls it starting.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

HIDDEN_FILE = "/run/overweave-hidden.json"
"""By container ID, the time at which the mark expires, on the monotonic clock."""
PASSED_FILE = "/run/overweave-passed.json"
"""By container ID, the process that has passed its health check. A restart thus ends the mark."""
IDLE_POLL_SECONDS, BUSY_POLL_SECONDS = 1, 0.1


def parse_signal(text: str) -> int:
    """Return the number of a signal as Docker writes it, such as SIGQUIT, quit, 3 or SIGRTMIN+3; else 0."""
    name = text.upper()[3:] if text.upper().startswith("SIG") else text.upper()
    base, offset = (name[:5], name[5:]) if name.startswith("RT") else (name, "")
    try:
        return int(name) if name.isdigit() else signal.Signals[f"SIG{base}"] + int(offset or 0)
    except (KeyError, ValueError):
        return 0


def hide_containers(ids: Iterable[str], seconds: float = 0) -> None:
    """Hide exactly these containers, all in one step. The marks expire, in case the update is killed."""
    _write_marks(HIDDEN_FILE, dict.fromkeys(ids, time.monotonic() + seconds))


def mark_passed(container_id: str, pid: int) -> None:
    """Note that a container has passed its health check, and forget those that have ended."""
    running = {key: own for key, own in read_passes().items() if os.path.exists(f"/proc/{own}")}
    _write_marks(PASSED_FILE, {**running, container_id: pid})


def read_passes() -> dict[str, int]:
    with contextlib.suppress(OSError, ValueError, TypeError), open(PASSED_FILE, "rb") as file:
        return dict(json.load(file))
    return {}


def _write_marks(path: str, marks: Mapping[str, float]) -> None:
    if marks:
        with open(f"{path}.new", "w", encoding="ascii") as file:
            json.dump(marks, file)
        os.replace(f"{path}.new", path)
    else:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)


class Withdrawals:
    """The containers of this host that are withdrawn or have passed, as of the last `refresh`."""

    def __init__(self) -> None:
        self._stopping: dict[tuple[str, int], float] = {}
        self._hidden: set[str] = set()
        self._passes: dict[str, int] = {}

    @property
    def poll_seconds(self) -> float:
        """How long to wait until the next `refresh`."""
        return BUSY_POLL_SECONDS if self._hidden else IDLE_POLL_SECONDS

    def note_signal(self, container_id: str, pid: int, number: int, stop_signal: int, seconds: float) -> None:
        """Take note of a signal. A process that outlives it by so many ``seconds`` got it for another
        reason."""
        if number in (stop_signal, signal.SIGKILL):
            self._stopping[container_id, pid] = time.monotonic() + seconds

    def refresh(self) -> bool:
        """Read the marks, forget what has expired, and return whether anything has changed."""
        now, before = time.monotonic(), (self._stopping, self._hidden, self._passes)
        self._stopping = {key: until for key, until in self._stopping.items() if until > now}
        self._hidden = set()
        with contextlib.suppress(OSError, ValueError, TypeError, AttributeError), open(
            HIDDEN_FILE, "rb"
        ) as file:
            self._hidden = {key for key, until in json.load(file).items() if until > now}
        self._passes = read_passes()
        return before != (self._stopping, self._hidden, self._passes)

    def has_passed(self, container_id: str, pid: int) -> bool:
        return self._passes.get(container_id) == pid

    def includes(self, container_id: str, pid: int) -> bool:
        return container_id in self._hidden or (container_id, pid) in self._stopping
