"""Takes the vitals of the services' containers."""

from __future__ import annotations

import os
import re
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.docker_insides import CONTAINERD_ROOT
from overweave.agent.model.vitals import Vitals
from overweave.agent.project.base.state import (
    get_label,
    get_name,
    has_finished,
    has_volume,
    is_of_service,
    parse_time,
)
from overweave.agent.project.comparison.comparer import ContainerComparer, Reading, get_recorded_shape
from overweave.agent.runtime.engine import EngineClient
from overweave.agent.runtime.start_errors import describe_start_error

from .crashes import CrashLog

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from overweave.agent.model.placement import ProjectRecord

PASSING_TIME = re.compile(r"(\d{1,4}|About an?) (minute|hour|day|week|month|year)s?")
"""In a container's status. Without it, the status changes only if something has happened."""
STOPPED_STATES = (b"T", b"Z")
REFRESH_SECONDS = 300
"""The engine's list does not show what `docker update` has changed."""


class Inspection(NamedTuple):
    """What is kept of a container's inspection for as long as its ``status`` lasts."""

    status: str
    vitals: Vitals
    pid: int
    started: float
    reading: Reading
    time: float


class ContainerObserver:
    """Inspects a container only if the engine's list shows a change, or it has started within a minute.

    ``engine_folders`` are those in which Docker keeps the inspected containers. `ContainerComparer` explains
    ``may_wait``.
    """

    def __init__(self, engine: EngineClient, *, may_wait: bool) -> None:
        self._comparer = ContainerComparer(engine, may_wait=may_wait)
        self.crashes, self._engine = CrashLog(engine), engine
        self.inspections: dict[str, Inspection] = {}
        self.engine_folders: list[str] = []

    def take_vitals(self, records: Mapping[str, ProjectRecord], entries: Sequence[Any]) -> list[Vitals]:
        """Return the vitals of the services' containers, given the engine's list of all. Raises
        `EngineError`."""
        inspections, found = {}, []
        self._comparer.look_around(entries)
        for entry in filter(is_of_service, entries):
            status, seen = _summarize_entry(entry), self.inspections.get(entry["Id"])
            is_stale = not seen or seen.status != status or time.monotonic() > seen.time + REFRESH_SECONDS
            if is_stale or "second" in entry["Status"]:
                seen = self._inspect_container(entry, status)
            if not seen:
                continue
            inspections[entry["Id"]], now = seen, time.time()
            is_running = seen.vitals.state == "running"
            record, differences = records.get(seen.vitals.project), []
            if record and seen.vitals.service in record["started"]:
                shape = get_recorded_shape(record, seen.vitals.service)
                differences = self._comparer.compare(entry, seen.reading, shape)
            found.append(
                seen.vitals._replace(
                    name=get_name(entry),
                    age=now - entry["Created"],
                    uptime=max(0, now - seen.started) if is_running else 0,
                    is_frozen=is_running and is_frozen(seen.pid),
                    differences=differences,
                )
            )
        self.inspections = inspections
        self.crashes.keep_only(inspections)
        return sorted(found)

    def _inspect_container(self, entry: Any, status: str) -> Inspection | None:
        if not (container := self._engine.get(f"/containers/{entry['Id']}/json")):
            return None
        state, settings = container["State"], container["HostConfig"]
        vitals = Vitals(
            get_label(entry, "project"),
            get_label(entry, "service"),
            get_name(entry),
            entry["Id"],
            state["Status"],
            health=(state.get("Health") or {}).get("Status", ""),
            has_volume=has_volume(entry),
            has_finished=(state["Status"], state["ExitCode"]) == ("exited", 0) and has_finished(container),
            is_entrance=bool(settings.get("PortBindings")) or settings["NetworkMode"] == "host",
            exit_code=state["ExitCode"],
            was_out_of_memory=bool(state.get("OOMKilled")),
            start_error=describe_start_error(container),
            restarts=container["RestartCount"],
        )
        if vitals.is_alive:
            past = self.crashes.follow_container(container)
            vitals = vitals._replace(
                runs=past.runs, exit_code=past.exit_code, was_out_of_memory=past.was_out_of_memory
            )
        if root := container["HostnamePath"].rpartition("/containers/")[0]:
            # `docker info` would say so, too, but waits for a swarm's leader.
            is_in_containerd = container.get("Driver") == "overlayfs"
            self.engine_folders = [root, *[CONTAINERD_ROOT] * is_in_containerd]
        started, reading = parse_time(state["StartedAt"]), self._comparer.read(container)
        return Inspection(status, vitals, state["Pid"], started, reading, time.monotonic())


def _summarize_entry(entry: Any) -> str:
    """Return a text that changes when a listed container starts or ends, or is renamed or connected."""
    endpoints = entry["NetworkSettings"]["Networks"] or {}
    connections = sorted(f"{name}={endpoint.get('EndpointID')}" for name, endpoint in endpoints.items())
    return " ".join((PASSING_TIME.sub("", entry["Status"]), get_name(entry), *connections))


def is_frozen(pid: int) -> bool:
    """Return whether a signal has stopped a process and all its descendants. The workers of a stopped master
    go on serving."""
    if _read_process(pid)[0] != b"T":
        return False
    processes = {int(name): _read_process(int(name)) for name in os.listdir("/proc") if name.isdigit()}
    generation = {pid}
    while generation := {child for child, (_, parent) in processes.items() if parent in generation}:
        if any(processes[child][0] not in STOPPED_STATES for child in generation):
            return False
    return True


def _read_process(pid: int) -> tuple[bytes, int]:
    """Return a process's state and its parent; nothing and 0 if it is gone."""
    try:
        with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
            state, parent = file.read(128).rpartition(b")")[2].split()[:2]
        return state, int(parent)
    except (OSError, ValueError):
        return b"", 0
