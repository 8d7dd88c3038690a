"""Waits until services are healthy, or jobs have ended."""

from __future__ import annotations

import subprocess
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.needs import AWAITED, JOB, SERVER

from .frames import BUSY, NOTE, Failure, send_frame
from .places import list_used_keys, observe_data
from .ports import is_listening
from .project import OUTPUT_LINES, HostProject, run_program
from .state import get_label, parse_time

if TYPE_CHECKING:
    from collections.abc import Mapping

SETTLE_SECONDS, SETTLE_AFTER_CRASH_SECONDS = 1, 5
"""How long a container without a health check must have run."""
CRASH_SECONDS = 60
"""How long a container may keep crashing: many wait for their database in this way."""
UNHEALTHY_SECONDS = 20
"""How long a container may be unhealthy, unless another waits for it. Compose would not have looked."""
UNHEALTHY_HINT = "if it only needs longer to start, give its health check a `start_period`"


class Expectation(NamedTuple):
    """What to expect of a service. The run goes on after the failure of one that ``is_optional``."""

    role: str = ""
    is_optional: bool = False
    may_crash: bool = True


class Problem(NamedTuple):
    """Why a container is not ready, and for how many seconds that may last."""

    text: str
    patience: float = 0


def await_services(
    project: HostProject, expectations: Mapping[str, tuple[str, bool, bool]], seconds: float
) -> None:
    """Wait for the services, each with the fields of its `Expectation`. Raises `Failure`."""
    services = set(expectations)
    for entry in project.list_entries(expectations):
        service = get_label(entry, "service")
        expectation = Expectation(*expectations[service])
        try:
            await_container(project, entry["Id"], service, expectation, seconds)
        except Failure as e:
            if not expectation.is_optional:
                raise
            send_frame(NOTE, f"warning: {e.args[0]}; the run goes on without it")
            services.discard(service)
    for service in services:
        project.record["started"][service]["is_ready"] = True
    observe_data(project, keys := list_used_keys(project, services), has_run=True)
    for key in keys:
        project.record["details"].get(key, {}).pop("seal", None)
    project.save_record()


def await_container(
    project: HostProject,
    container_id: str,
    service: str,
    expectation: Expectation,
    seconds: float,
    must_listen: bool = False,
) -> None:
    """Wait until a container is healthy, or has ended well. Raises `Failure` with its log."""
    started = shown = time.monotonic()
    first_seen: dict[str, float] = {}
    container = project.engine.get(f"/containers/{container_id}/json")
    restarts = container["RestartCount"] if container else 0
    while True:
        problem, now = _find_problem(container, expectation, restarts), time.monotonic()
        if (
            not problem
            and must_listen
            and not container["State"].get("Health")
            and not is_listening(project, container_id)
        ):
            problem = Problem("listens on no port", CRASH_SECONDS)
        if not problem:
            break
        is_new = problem.text not in first_seen
        is_final = now - first_seen.setdefault(problem.text, now) >= problem.patience
        if is_final or now - started > seconds:
            late = "" if is_final else f" after {seconds:g} s (--timeout)"
            hint = UNHEALTHY_HINT if problem.text == "is unhealthy" else ""
            raise Failure(f"service {service} {problem.text}{late}", _read_log(container_id, container), hint)
        if is_new and container["State"]["Status"] == "restarting":
            last_line = "".join(_read_log(container_id, None).splitlines()[-1:])
            send_frame(NOTE, f"{service} has crashed, and Docker tries again: {last_line}")
        elif now > shown + 5:
            shown = now
            send_frame(BUSY, f"waiting: {service} {problem.text}")
        time.sleep(0.1)
        container = project.engine.get(f"/containers/{container_id}/json")
    if "is unhealthy" in first_seen and container["State"]["Status"] == "running":
        send_frame(NOTE, f"warning: {service} was unhealthy at first: give its health check a `start_period`")


def _read_log(container_id: str, container: Any) -> str:
    """Return a container's last lines, and those of its health check."""
    log = run_program("", "docker", "logs", f"--tail={OUTPUT_LINES}", container_id, stderr=subprocess.STDOUT)
    checks = (container and container["State"].get("Health", {}).get("Log")) or ()
    return log + "".join(f"health check: {check['Output']}" for check in checks[-1:] if check["Output"])


def _find_problem(container: Any, expectation: Expectation, restarts: int) -> Problem | None:
    """``restarts`` is how often Docker had restarted the container when the wait began."""
    if not container:
        return Problem("was removed")
    state, role, forever = container["State"], expectation.role, float("inf")
    may_crash = expectation.may_crash or role == JOB
    if state["Status"] == "restarting":
        return Problem(f"keeps exiting with code {state['ExitCode']}", CRASH_SECONDS if may_crash else 0)
    if container["RestartCount"] > restarts and not may_crash:
        return Problem("has crashed")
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
