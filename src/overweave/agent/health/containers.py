"""Takes the vitals of the services' containers."""

from __future__ import annotations

import os
import re
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.vitals import Vitals
from overweave.agent.project.state import get_label, get_name, has_finished, has_volume, parse_time
from overweave.agent.runtime.engine import EngineClient
from overweave.agent.runtime.start_errors import describe_start_error

from .crashes import CrashLog

if TYPE_CHECKING:
    from collections.abc import Sequence

PASSING_TIME = re.compile(r"(\d{1,4}|About an?) (minute|hour|day|week|month|year)s?")
"""In a container's status. Without it, the status changes only if something has happened."""
STOPPED_STATES = (b"T", b"Z")


class Inspection(NamedTuple):
    """What is kept of a container's inspection for as long as its ``status`` lasts."""

    status: str
    vitals: Vitals
    pid: int
    started: float


class ContainerObserver:
    """Inspects a container only if the engine's list shows a change, or it has started within a minute.

    ``engine_folders`` are those in which Docker keeps the inspected containers.
    """

    def __init__(self, engine: EngineClient) -> None:
        self.crashes, self._engine = CrashLog(engine), engine
        self.inspections: dict[str, Inspection] = {}
        self.engine_folders: list[str] = []

    def take_vitals(self, entries: Sequence[Any]) -> list[Vitals]:
        """Return the vitals of the engine's listed containers. Raises `EngineError`."""
        inspections, found = {}, []
        for entry in entries:
            status, seen = PASSING_TIME.sub("", entry["Status"]), self.inspections.get(entry["Id"])
            if not seen or seen.status != status or "second" in status:
                seen = self._inspect_container(entry, status)
            if not seen:
                continue
            inspections[entry["Id"]], now = seen, time.time()
            is_running = seen.vitals.state == "running"
            found.append(
                seen.vitals._replace(
                    name=get_name(entry),
                    age=now - entry["Created"],
                    uptime=max(0, now - seen.started) if is_running else 0,
                    is_frozen=is_running and is_frozen(seen.pid),
                    lost_network=_find_lost_network(entry) if seen.vitals.is_alive else "",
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
            self.engine_folders = [root, *["/var/lib/containerd"] * is_in_containerd]
        return Inspection(status, vitals, state["Pid"], parse_time(state["StartedAt"]))


def _find_lost_network(entry: Any) -> str:
    """Return the network that a listed container was created on, if it has been disconnected; else "".

    Another network may have replaced an external one, and the engine records only the first of several.
    """
    first: str = entry.get("HostConfig", {}).get("NetworkMode", "none")
    present = entry["NetworkSettings"]["Networks"] or {}
    if first in (*present, "none", "host") or first.startswith("container:"):
        return ""
    return first if not present or first.startswith(f"{get_label(entry, 'project')}_") else ""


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
