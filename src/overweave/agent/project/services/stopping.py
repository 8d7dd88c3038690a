"""Gives containers the user's time to stop, and says if one with data had to be killed."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote

from overweave.agent.project.base.frames import NOTE, send_frame
from overweave.agent.project.base.host_project import ENGINE_SECONDS, HostProject, run_program
from overweave.agent.project.base.state import STOPPED, get_label, has_volume, list_entries
from overweave.agent.runtime.engine import EngineClient, EngineError
from overweave.agent.runtime.serving import parse_signal

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    Stop = Callable[[Sequence[str], Sequence[str]], object]
    """Runs a program for some services or containers, with some further options."""

DOCKER_GRACE_SECONDS = 10
KILL_SIGNALS = ("9", "KILL", "SIGKILL")
CANT_STOP = "the containers can't be stopped"
INITS = ("docker-init", "tini", "tini-static", "dumb-init", "catatonit")
"""These wait for signals in a way that the kernel does not show."""


class RunningContainer(NamedTuple):
    """A container that is to stop. ``name`` is how the caller names it, and ``grace`` is its own time."""

    name: str
    id: str
    service: str
    grace: int
    has_data: bool
    hears_signal: bool


def stop_containers(project: HostProject, ids: Collection[str], what: str = CANT_STOP) -> None:
    """Run `docker stop`. Raises `Failure` with ``what``."""
    run_stops(project, ids, lambda own, options: run_program(what, "docker", "stop", *options, *own))


def stop_with_compose(project: HostProject, services: Collection[str], what: str = CANT_STOP) -> None:
    """Run `docker compose stop`. Raises `Failure` with ``what``."""
    run_stops(project, services, lambda own, options: project.run_compose(what, "stop", *options, "--", *own))


def list_time_options(seconds: int | None) -> list[str]:
    """Return the option with which Docker and Compose wait so long before they kill."""
    return [] if seconds is None else [f"-t={seconds}"]


def run_stops(project: HostProject, names: Collection[str], stop: Stop, *, data_first: bool = False) -> None:
    """Have ``stop`` work on services or on containers' IDs, with the options for their time. A program takes
    one time for all, so those that need another get a call of their own: the last, or the first."""
    # The project's client may be serving another thread.
    engine = EngineClient(ENGINE_SECONDS)
    least = project.least_stop_seconds if project.stop_seconds is None else 0
    running = _list_running(engine, project.name, names, needs_all=bool(least))
    with_data = [found for found in running if found.has_data]
    patient = {c.name for c in running if (c.has_data or c.hears_signal) and _is_shorter(c.grace, least)}
    calls = [
        ([name for name in names if name not in patient], project.stop_seconds),
        (sorted(patient), least),
    ]
    for own, seconds in calls[::-1] if data_first else calls:
        if own:
            began = time.time()
            try:
                stop(own, list_time_options(seconds))
            finally:
                _report_kills(engine, [found for found in with_data if found.name in own], seconds, began)


def _is_shorter(seconds: float, other: float) -> bool:
    """Compare two times, of which a negative one has no end."""
    return seconds >= 0 and (other < 0 or seconds < other)


def _has_data(entry: Any) -> bool:
    """Return whether a container can write to a volume, or to a folder or a file of the host."""
    sources = (mount["Source"] for mount in entry["Mounts"] or () if mount["Type"] == "bind" and mount["RW"])
    return has_volume(entry) or any(os.path.isdir(path) or os.path.isfile(path) for path in sources)


def hears_signal(pid: int, number: int) -> bool:
    """Return whether a container's first process acts on a signal. The kernel drops one that it neither
    catches nor blocks, so waiting for that process would only lengthen the outage."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/status", errors="replace") as file:
        status = {key: text.strip() for key, _, text in (line.partition(":") for line in file)}
        heard = int(status["SigCgt"], 16) | int(status["SigBlk"], 16)
        return status["Name"] in INITS or bool(number and heard & 1 << (number - 1))
    return False


def _list_running(
    engine: EngineClient, project: str, names: Collection[str], *, needs_all: bool
) -> list[RunningContainer]:
    """Return the named containers, or only those with data, except those that ask to be killed at once."""
    found = []
    for entry in list_entries(engine, project):
        key, service = entry["Id"], get_label(entry, "service")
        name = key if key in names else service
        if name not in names or entry["State"] in STOPPED or not (needs_all or _has_data(entry)):
            continue
        if not (container := engine.get(f"/containers/{key}/json")):
            continue
        config, state = container["Config"], container["State"]
        number, grace = parse_signal(config.get("StopSignal") or "TERM"), config.get("StopTimeout")
        if number != signal.SIGKILL:
            grace = DOCKER_GRACE_SECONDS if grace is None else grace
            hears = bool(container["HostConfig"].get("Init")) or hears_signal(state["Pid"], number)
            found.append(RunningContainer(name, key, service, grace, _has_data(entry), hears))
    return found


def _report_kills(
    engine: EngineClient, containers: Sequence[RunningContainer], seconds: int | None, began: float
) -> None:
    for container in containers:
        limit = container.grace if seconds is None else seconds
        # The stop itself has not failed if the engine can't tell how it went.
        with contextlib.suppress(EngineError):
            if _is_shorter(limit, time.time() - began) and _was_killed(engine, container.id, began):
                send_frame(
                    NOTE,
                    f"warning: {container.service} had not stopped after {limit} s, and was killed, so its "
                    "last writes may be lost; give it a longer `stop_grace_period`, or type -t SECONDS",
                )


def _was_killed(engine: EngineClient, key: str, since: float) -> bool:
    """Ask the engine's events, which also know of a container that has been restarted or removed since."""
    wanted = quote(json.dumps({"container": [key], "event": ["kill"]}))
    events = engine.get_lines(f"/events?since={since:.9f}&until={time.time():.9f}&filters={wanted}")
    return any(event["Actor"]["Attributes"].get("signal") in KILL_SIGNALS for event in events)
