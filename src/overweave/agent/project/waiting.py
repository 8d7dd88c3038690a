"""Waits until services are healthy, or jobs have ended."""

from __future__ import annotations

import subprocess
import time
from typing import Any, NamedTuple

from overweave.agent.model.needs import AWAITED, JOB, SERVER

from .frames import BUSY, NOTE, Failure, send_frame
from .places import list_used_keys, observe_data
from .project import OUTPUT_LINES, HostProject, run_program
from .state import get_label, parse_time

SETTLE_SECONDS, SETTLE_AFTER_CRASH_SECONDS = 1, 5
"""How long a container without a health check must have run."""
CRASH_SECONDS = 60
"""How long a container may keep crashing: many wait for their database in this way."""
UNHEALTHY_SECONDS = 20
"""How long a container may be unhealthy, unless another waits for it. Compose would not have looked."""
UNHEALTHY_HINT = (
    "nothing after it was touched. If it only needs longer to start, give its health check a `start_period`"
)


class Problem(NamedTuple):
    """Why a container is not ready, and for how many seconds that may last."""

    text: str
    patience: float = 0


def await_services(project: HostProject, roles: dict[str, str], optional: list[str], seconds: float) -> None:
    """Wait for the services, each in its role. Raises `Failure`, unless the service is ``optional``."""
    services = set(roles)
    for entry in project.list_entries(roles):
        service = get_label(entry, "service")
        try:
            await_container(project, entry["Id"], service, roles[service], seconds)
        except Failure as e:
            if service not in optional:
                raise
            send_frame(NOTE, f"warning: {e.args[0]}; no service requires it")
            services.discard(service)
    for service in services:
        project.record["started"][service]["is_ready"] = True
    observe_data(project, keys := list_used_keys(project, services), has_run=True)
    for key in keys:
        project.record["details"].get(key, {}).pop("seal", None)
    project.save_record()


def await_container(project: HostProject, container_id: str, service: str, role: str, seconds: float) -> None:
    started = shown = time.monotonic()
    first_seen: dict[str, float] = {}
    while problem := _find_problem(container := project.engine.get(f"/containers/{container_id}/json"), role):
        now = time.monotonic()
        is_final = now - first_seen.setdefault(problem.text, now) >= problem.patience
        if is_final or now - started > seconds:
            log = run_program(
                "", "docker", "logs", f"--tail={OUTPUT_LINES}", container_id, stderr=subprocess.STDOUT
            )
            checks = (container and container["State"].get("Health", {}).get("Log")) or ()
            log += "".join(f"health check: {check['Output']}" for check in checks[-1:] if check["Output"])
            late = "" if is_final else f" after {seconds:g} s (--timeout)"
            hint = UNHEALTHY_HINT if problem.text == "is unhealthy" else ""
            raise Failure(f"service {service} {problem.text}{late}", log, hint)
        if now > shown + 5:
            shown = now
            send_frame(BUSY, f"waiting: {service} {problem.text}")
        time.sleep(0.1)
    if "is unhealthy" in first_seen and container["State"]["Status"] == "running":
        send_frame(NOTE, f"warning: {service} was unhealthy at first: give its health check a `start_period`")


def _find_problem(container: Any, role: str) -> Problem | None:
    if not container:
        return Problem("was removed")
    state, forever = container["State"], float("inf")
    if state["Status"] == "restarting":
        return Problem(f"keeps exiting with code {state['ExitCode']}", CRASH_SECONDS)
    if state["Status"] == "exited":
        must_run = role in (SERVER, AWAITED) and state.get("Health")
        return Problem(f"has exited with code {state['ExitCode']}") if state["ExitCode"] or must_run else None
    if state["Status"] != "running":
        return Problem(f"is {state['Status']}")
    if role == JOB:
        return Problem("has not finished", forever)
    health = state.get("Health", {}).get("Status")
    if health == "unhealthy":
        return Problem("is unhealthy", 0 if role == AWAITED else UNHEALTHY_SECONDS)
    settling = SETTLE_AFTER_CRASH_SECONDS if container["RestartCount"] else SETTLE_SECONDS
    is_ready = health == "healthy" if health else time.time() - parse_time(state["StartedAt"]) >= settling
    return None if is_ready else Problem("is starting", forever)
