"""Waits until a host's members of a set are healthy, so that another may stop."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.model.needs import MEMBER
from overweave.agent.project.base.frames import BUSY, Failure, send_frame
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, parse_time
from overweave.agent.project.containers.ports import is_listening, list_served_ports

from .crash_loops import is_any_in_long_start
from .health_checks import HealthCheck
from .problems import Expectation
from .waiting import await_container, is_ready_now, read_log

if TYPE_CHECKING:
    from collections.abc import Collection

RETRY_SECONDS = 1


class ReadinessReport(TypedDict):
    """The longest ``start_period`` of some services, in seconds, those that are ``listening``, and whether
    one ``is_in_long_start``."""

    start_period: float
    listening: list[str]
    is_in_long_start: bool


def describe_readiness(project: HostProject, services: Collection[str]) -> ReadinessReport:
    """Return what a later `await_members` has to know of some services."""
    entries = project.list_entries(services)
    containers = filter(None, (project.engine.get(f"/containers/{entry['Id']}/json") for entry in entries))
    periods = (
        (container["Config"].get("Healthcheck") or {}).get("StartPeriod", 0) for container in containers
    )
    listening = (e for e in entries if e["State"] == "running" and is_listening(project, e["Id"]))
    return ReadinessReport(
        start_period=max(periods, default=0) / 1e9,
        listening=sorted({get_label(entry, "service") for entry in listening}),
        is_in_long_start=is_any_in_long_start(project, entries),
    )


def list_failing_containers(project: HostProject, ids: Collection[str]) -> list[str]:
    """Run the health checks of some containers, and return those that fail twice in a row."""
    failing = []
    for container in filter(None, (project.engine.get(f"/containers/{key}/json") for key in ids)):
        if not _passes(check := HealthCheck(container)):
            time.sleep(RETRY_SECONDS)
            failing += [] if _passes(check) else [container["Id"]]
    return failing


def survey_silence(project: HostProject, ids: Collection[str]) -> dict[str, float]:
    """Return those of some containers that listen on no port, each with the seconds since its start."""
    containers = filter(None, (project.engine.get(f"/containers/{key}/json") for key in ids))
    return {
        container["Id"]: time.time() - parse_time(container["State"]["StartedAt"])
        for container in containers
        if not list_served_ports(container)
    }


def _passes(check: HealthCheck) -> bool:
    """Run a health check, and return whether it has passed, or there is none."""
    return check.run_if_due(pause=0) or not check.failures


def await_members(
    project: HostProject, services: Collection[str], listening: Collection[str], seconds: float
) -> bool:
    """Wait until all containers of some services are healthy, and pass their checks now. Return whether they
    did at once. Raises `Failure` with the log of one that does not.

    A container without a health check must run, and take connections if its service is among the
    ``listening`` ones.
    """
    entries, expectation = project.list_entries(services), Expectation(MEMBER)
    if missing := sorted({*services} - {get_label(entry, "service") for entry in entries}):
        raise Failure(f"service {missing[0]} has no container")
    were_healthy = True
    for entry in entries:
        service = get_label(entry, "service")
        if not is_ready_now(project, entry["Id"], service, expectation, service in listening):
            were_healthy = False
            await_container(project, entry["Id"], service, expectation, seconds, service in listening)
        were_healthy &= _await_pass(project, entry["Id"], service, seconds)
    return were_healthy


def _await_pass(project: HostProject, container_id: str, service: str, seconds: float) -> bool:
    """Run a container's health check until it passes, and return whether it did at once. Raises `Failure`."""
    if not (container := project.engine.get(f"/containers/{container_id}/json")):
        raise Failure(f"service {service} was removed")
    check, end, is_first_try = HealthCheck(container), time.monotonic() + seconds, True
    while not _passes(check):
        if time.monotonic() > end:
            message = f"service {service} fails its health check after {seconds:g} s (--timeout)"
            raise Failure(message, read_log(container, check))
        send_frame(BUSY, f"waiting: {service} fails its health check")
        is_first_try = False
        time.sleep(RETRY_SECONDS)
    return is_first_try
