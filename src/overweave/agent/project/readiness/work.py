"""Tells a container that is at work before it serves, as during a migration, from one that is dead."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.project.base.frames import BUSY, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label
from overweave.agent.project.containers.ports import has_outward_connection, list_served_ports
from overweave.agent.project.containers.processes import is_loading, list_processes

from .health_checks import read_health
from .problems import measure_age

if TYPE_CHECKING:
    from collections.abc import Collection

QUIET_SECONDS = 10
"""So long a container must have shown no work before it counts as dead."""
LOOK_SECONDS, POLL_SECONDS = 1, 0.25
IDLE_TICKS = 1
"""The timers of an idle program use up to so many ticks of a processor between two looks."""
AT_WORK_HINT = (
    "it was not stopped. If it only needs longer, wait until it is done, and run the same command again"
)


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
        """Return whether an inspected container has not crashed, does not serve yet, and shows work."""
        return time.monotonic() < self._worked + QUIET_SECONDS and _is_preparing(container)

    def has_just_finished(self, container: Any, seconds: float) -> bool:
        """Return whether a container has ended its work and begun to listen, so that a health check which
        runs every so many ``seconds`` may not have noticed."""
        return time.monotonic() < self._worked + QUIET_SECONDS + seconds and bool(
            list_served_ports(container)
        )


def _is_preparing(container: Any) -> bool:
    if container["State"]["Status"] != "running" or container["RestartCount"]:
        return False
    return not list_served_ports(container) or is_loading(container)


def measure_effort(container: Any) -> Effort:
    """Return the effort of an inspected container's processes."""
    processes, volume = list_processes(container), 0
    for process in processes:
        with contextlib.suppress(OSError), open(f"/proc/{process.pid}/io", encoding="ascii") as file:
            volume += sum(int(line.split()[1]) for line in file if line.startswith(("rchar", "wchar")))
    return Effort(sum(process.ticks for process in processes), volume)


def note_verdict(project: HostProject, container: Any, *, is_at_work: bool) -> None:
    """Put into the record what the wait for an inspected container has shown, so that nobody waits again."""
    if last := project.record["started"].get(get_label(container["Config"], "service")):
        last["at_work" if is_at_work else "given_up"] = container["Id"]


def list_preparing(
    project: HostProject, services: Collection[str], former: Collection[str]
) -> dict[str, str]:
    """Return the service of each container that may be at work, and that no wait has given up, by ID. The
    ``former`` containers don't count, and neither does a worker, whose work has no end."""
    found = {}
    for entry in (
        e for e in project.list_entries(services) if e["State"] == "running" and e["Id"] not in former
    ):
        service, container = (
            get_label(entry, "service"),
            project.engine.get(f"/containers/{entry['Id']}/json"),
        )
        last = project.record["started"].get(service)
        if not (container and last) or entry["Id"] == last.get("given_up"):
            continue
        is_server = last.get("has_listened") or container["HostConfig"].get("PortBindings")
        health = read_health(container)
        is_awaited = (
            health != "healthy" if health else is_server or service in project.record["placement"]["jobs"]
        )
        if is_awaited and container["State"]["Pid"] and _is_preparing(container):
            found[entry["Id"]] = service
    return found


def await_work(project: HostProject, ids: Collection[str], seconds: float) -> list[str]:
    """Wait until some containers serve, end or rest, also if the tool goes away. Return those that are still
    at work so many ``seconds`` after their start, and record them."""
    meters, began, spared = {key: WorkMeter() for key in ids}, time.monotonic(), []
    shown = float("-inf")
    ends: dict[str, float] = {}
    while meters:
        for key, meter in [*meters.items()]:
            container, now = project.engine.get(f"/containers/{key}/json"), time.monotonic()
            if not (container and _is_preparing(container)):
                del meters[key]
                continue
            meter.look(container)
            is_at_work, end = (
                meter.is_at_work(container),
                ends.setdefault(key, now + seconds - measure_age(container)),
            )
            if now > (end if is_at_work else began + QUIET_SECONDS):
                note_verdict(project, container, is_at_work=is_at_work)
                spared += [key] * is_at_work
                del meters[key]
            elif is_at_work and now > shown + 5:
                shown, service = now, get_label(container["Config"], "service")
                with contextlib.suppress(BrokenPipeError):
                    send_frame(BUSY, f"waiting: {service} is still at work, and a stop might harm its data")
        time.sleep(POLL_SECONDS if meters else 0)
    if ids:
        project.save_record_if_possible()
    return spared
