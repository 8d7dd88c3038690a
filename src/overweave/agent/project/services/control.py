"""Lets Compose start and restart a project's containers as they are."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from overweave.agent.model.needs import JOB
from overweave.agent.project.addresses.pins import Pinner
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.overrides import override_services
from overweave.agent.project.base.state import get_label
from overweave.agent.project.comparison.mending import clear_leftovers
from overweave.agent.project.readiness.problems import Expectation
from overweave.agent.project.readiness.waiting import await_container
from overweave.agent.runtime.start_errors import redact_start_error

from .stopping import run_stops

if TYPE_CHECKING:
    from collections.abc import Sequence

TIES = ("depends_on", "links", "volumes_from", "network_mode", "pid", "ipc")
"""The settings from which Compose takes dependencies. `compose start` has no --no-deps."""


def start_containers(
    project: HostProject, services: list[str], restarts: bool, seconds: float | None, is_awaited_later: bool
) -> None:
    """Start or restart these services' containers and no others. Wait for them, unless ``seconds`` is
    None."""
    clear_leftovers(project, services)
    ids = [entry["Id"] for entry in project.list_entries(services)]
    try:
        _run_verb_unpinning(project, services, restarts=restarts)
    except Failure as e:
        raise _hide_secrets_of(project, ids, e) from None
    if seconds is not None:
        await_containers(project, services, seconds, is_awaited_later)


def await_containers(
    project: HostProject, services: list[str], seconds: float, is_awaited_later: bool = False
) -> None:
    """Wait for each container of these services, as `await_container` does."""
    entries = project.list_entries(services)
    if removed := {*services}.difference(get_label(entry, "service") for entry in entries):
        raise Failure(f"service {min(removed)} was removed")
    for entry in entries:
        service = get_label(entry, "service")
        expectation = Expectation(JOB if service in project.record["placement"]["jobs"] else "")
        await_container(
            project, entry["Id"], service, expectation, seconds, is_awaited_later=is_awaited_later
        )


def _hide_secrets_of(project: HostProject, ids: list[str], failure: Failure) -> Failure:
    """Return a failure without the secrets of containers. Docker's error may quote a command, and the tool
    has not read the project's variables."""
    message, output, hint = (*failure.args, "", "")[:3]
    for container in filter(None, (project.engine.get(f"/containers/{key}/json") for key in ids)):
        output = redact_start_error(output, container)
    return Failure(message, output, hint)


def _run_verb_unpinning(project: HostProject, services: list[str], *, restarts: bool) -> None:
    try:
        _run_verb(project, services, restarts=restarts)
    except Failure:
        if not Pinner(project).unpin_refused(project.list_entries(services)):
            raise
        # Compose gives up on all services when one fails, so the others may not have restarted.
        _run_verb(project, services, restarts=restarts and len(services) > 1)


def _run_verb(project: HostProject, services: list[str], *, restarts: bool) -> None:
    if restarts:
        run_stops(project, services, lambda own, options: _run_programs(project, "restart", own, options))
    else:
        _run_programs(project, "start", services, ())


def _run_programs(project: HostProject, verb: str, services: Sequence[str], options: Sequence[str]) -> None:
    defined = json.loads(project.render_files()).get("services", ())
    if known := [name for name in services if name in defined]:
        # Unlike Docker, Compose runs the services' hooks.
        untied = {name: [f"{key}: !reset null" for key in TIES] for name in known}
        with override_services(project, untied) as variables:
            command = (verb, *["--no-deps"] * (verb == "restart"), *options, "--", *known)
            project.run_compose(f"Compose can't {verb} {', '.join(known)}", *command, variables=variables)
    if others := [name for name in services if name not in defined]:
        ids = (entry["Id"] for entry in project.list_entries(others))
        run_program(f"Docker can't {verb} {', '.join(others)}", "docker", verb, *options, *ids)
