"""The rule by which a container is ready, or else has a problem that may last for some time."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.needs import AWAITED, JOB, MEMBER, SERVER
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import STOPPED, get_label, parse_time

from .health_checks import read_health

if TYPE_CHECKING:
    from collections.abc import Collection

SETTLE_SECONDS, SETTLE_AFTER_CRASH_SECONDS = 1, 5
"""How long a container without a health check must have run."""
CRASH_SECONDS = 60
"""How long a container may keep crashing: many wait for their database in this way."""
UNHEALTHY_SECONDS = 20
"""How long a container may be unhealthy, unless another waits for it. Compose would not have looked."""
UNHEALTHY_HINT = "if it only needs longer to start, give its health check a `start_period`"
STARTING, UNHEALTHY = "is starting", "is unhealthy"
FOREVER = float("inf")


class Expectation(NamedTuple):
    """What to expect of a service. The run goes on after the failure of one that ``is_optional``. Unless it
    ``may_crash`` for lack of another service, only the crashes of a `CrashLoop` that ends are forgiven."""

    role: str = ""
    is_optional: bool = False
    may_crash: bool = True


class Problem(NamedTuple):
    """Why a container is not ready, and for how many seconds that may last."""

    text: str
    patience: float = 0
    hint: str = ""


def find_problem(container: Any, expectation: Expectation) -> Problem | None:
    """Return why an inspected container is not ready; None if it is."""
    state, role = container["State"], expectation.role
    may_crash = expectation.may_crash or role == JOB
    if state["Status"] == "restarting":
        return Problem(
            f"keeps exiting with code {state['ExitCode']}", CRASH_SECONDS if may_crash else FOREVER
        )
    if role == MEMBER and state["Status"] in STOPPED:
        # Its host may have booted, and be about to start it.
        return Problem("does not run", CRASH_SECONDS)
    if state["Status"] == "exited":
        must_run = role in (SERVER, AWAITED) and state.get("Health")
        return Problem(f"has exited with code {state['ExitCode']}") if state["ExitCode"] or must_run else None
    if state["Status"] != "running":
        return Problem(f"is {state['Status']}")
    if role == JOB:
        return Problem("has not finished", FOREVER)
    health = read_health(container)
    if health == "unhealthy" and role == MEMBER:
        return Problem(UNHEALTHY, FOREVER)
    if health == "unhealthy":
        return Problem(UNHEALTHY, 0 if role == AWAITED else UNHEALTHY_SECONDS, UNHEALTHY_HINT)
    is_ready = health == "healthy" if health else has_settled(container)
    return None if is_ready else Problem(STARTING, FOREVER)


def measure_age(container: Any) -> float:
    return time.time() - parse_time(container["State"]["StartedAt"])


def has_settled(container: Any) -> bool:
    settling = SETTLE_AFTER_CRASH_SECONDS if container["RestartCount"] else SETTLE_SECONDS
    return measure_age(container) >= settling


def describe_troubles(
    project: HostProject, services: Collection[str], former: Collection[str]
) -> dict[str, str]:
    """Return what is wrong right now with each of some services whose containers crash or are unhealthy. The
    ``former`` containers don't count."""
    troubles = {}
    for entry in (
        e for e in project.list_entries(services) if e["Id"] not in former and e["State"] != "created"
    ):
        container = project.engine.get(f"/containers/{entry['Id']}/json")
        problem = container and find_problem(container, Expectation())
        if problem and (problem.text != STARTING or container["RestartCount"]):
            troubles[get_label(entry, "service")] = (
                "keeps crashing" if problem.text == STARTING else problem.text
            )
    return troubles
