"""Tells a container that is at work before it listens, as during a migration, from one that is dead."""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.project.base.frames import Failure
from overweave.agent.project.containers.ports import has_outward_connection, list_served_ports

if TYPE_CHECKING:
    from collections.abc import Iterator

QUIET_SECONDS = 10
"""So long a container must have shown no work before it counts as dead."""
LOOK_SECONDS = 1
IDLE_TICKS = 1
"""The timers of an idle program use up to so many ticks of a processor between two looks."""


class StillAtWork(Failure):
    """The time for a container is up, and a stop might leave its data half changed. The record has it as
    `StartOutcome.at_work`, once the request has saved that."""


class Effort(NamedTuple):
    """The processors' ``ticks`` that some processes have used, and the ``volume`` in bytes that they have
    read and written, also to their log."""

    ticks: int
    volume: int


class WorkMeter:
    """Follows what one starting container does."""

    def __init__(self) -> None:
        self._effort: Effort | None = None
        self._looked = self._worked = float("-inf")

    def look(self, container: Any) -> None:
        """Measure an inspected container, if that is due."""
        if (now := time.monotonic()) < self._looked + LOOK_SECONDS:
            return
        self._looked = now
        if not _is_preparing(container):
            return
        before, self._effort = self._effort, measure_effort(container)
        has_moved = before and (
            self._effort.volume != before.volume or abs(self._effort.ticks - before.ticks) > IDLE_TICKS
        )
        if has_moved or has_outward_connection(container):
            self._worked = now

    def is_at_work(self, container: Any) -> bool:
        """Return whether an inspected container has not crashed, does not listen yet, and shows work."""
        return time.monotonic() < self._worked + QUIET_SECONDS and _is_preparing(container)

    def has_just_finished(self, container: Any, seconds: float) -> bool:
        """Return whether a container has ended its work and begun to listen, so that a health check which
        runs every so many ``seconds`` may not have noticed."""
        return time.monotonic() < self._worked + QUIET_SECONDS + seconds and bool(
            list_served_ports(container)
        )


def _is_preparing(container: Any) -> bool:
    is_running = container["State"]["Status"] == "running"
    return is_running and not container["RestartCount"] and not list_served_ports(container)


def measure_effort(container: Any) -> Effort:
    """Return the effort of an inspected container's first process and its descendants. Its control group
    would also count its health checks, which run in a dead container, too."""
    ticks = volume = 0
    for pid, own_ticks in _list_processes(container):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/io", encoding="ascii") as file:
            volume += sum(int(line.split()[1]) for line in file if line.startswith(("rchar", "wchar")))
        ticks += own_ticks
    return Effort(ticks, volume)


def _list_processes(container: Any) -> Iterator[tuple[int, int]]:
    """Yield the ID and the ticks of a container's first process, and of its descendants."""
    first, waiting = container["State"]["Pid"], []
    with contextlib.suppress(OSError), open(f"/proc/{first}/cgroup", encoding="utf-8") as file:
        # The container may have ended since its inspection.
        waiting = [first] if container["Id"] in file.read() else []
    children: dict[int, list[int]] = {}
    ticks = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc") if waiting else ())):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
            children.setdefault(int(fields[1]), []).append(pid)
            ticks[pid] = sum(map(int, fields[11:15]))
    for pid in waiting:
        waiting += children.pop(pid, ())
        yield pid, ticks.get(pid, 0)
