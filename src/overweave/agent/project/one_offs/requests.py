"""Runs a command in a new container of a service, and removes such containers."""

from __future__ import annotations

import contextlib
import json
import os
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import is_one_off
from overweave.agent.model.releases import make_release_tag
from overweave.agent.project.base.frames import NOTE, Failure, send_frame
from overweave.agent.project.base.host_project import ENVIRONMENT, HostProject, run_program
from overweave.agent.project.base.overrides import override_services
from overweave.agent.project.base.state import get_label
from overweave.agent.project.containers.console import attach_program
from overweave.agent.project.files.staged_files import Staging, stage_files
from overweave.agent.project.images.identity import inspect_image
from overweave.agent.project.services.stopping import list_time_options

from .staged_data import note_written_data

if TYPE_CHECKING:
    pass

REMOVAL_SECONDS = 30


def find_release_image(project: HostProject, service: str, contents: list[str]) -> str | None:
    """Return the ID of the image with one of these contents, whatever its name; None if the host lacks it.

    A release knows no content for a service that had no container. That gets what `up` has built for it, or
    else "" for the image in its files.
    """
    if not contents:
        name = json.loads(project.render_files()).get("services", {}).get(service, {}).get("image")
        built = project.record["built"].get(name)
        return (inspect_image(project, built[1]).id or None) if built else ""
    tags = [make_release_tag(project.name, content) for content in contents]
    names = (*tags, *(entry["Id"] for entry in project.engine.get("/images/json")))
    images = (inspect_image(project, name) for name in names)
    return next((image.id for image in images if image.content in contents), None)


def run_service(
    project: HostProject,
    service: str,
    image: str,
    options: list[str],
    command: list[str],
    size: list[int] | None,
    variables: dict[str, str],
    staging: Staging | None = None,
) -> int:
    """Run `docker compose run` with these options, and return its exit code. An ``image`` replaces that in
    the files. These are the user's if there is a ``staging``, and else the release's. The other arguments are
    as in `attach_docker`. If the tool goes, so does the container."""
    # Old versions of Compose take no env file here. Those that would steer Compose itself hold no secret.
    hidden = {n: v for n, v in variables.items() if n not in ENVIRONMENT and not n.startswith("COMPOSE_")}
    passed = [f"--env={name}" if name in hidden else f"--env={name}={variables[name]}" for name in variables]
    container = f"{project.name}-{service}-run-{os.urandom(6).hex()}"
    words = [
        "run",
        "--rm",
        "--no-deps",
        f"--name={container}",
        *["-T"] * (not size),
        *options,
        *passed,
    ]
    with contextlib.ExitStack() as stack:
        if staging:
            stack.callback(note_written_data, project.name, staging["data"])
            folder, files, _, notes = stack.enter_context(stage_files(project, staging, service, image))
            for note in notes:
                send_frame(NOTE, note)
            hidden.update(files)
            words[:0] = "docker", "compose"
        else:
            lines = [f"image: {json.dumps(image)}", "pull_policy: never"] if image else []
            if project.record["host"] in project.record["placement"]["host_names"].get(service, ()):
                lines.append("hostname: !reset null")  # That is the name of the service's container.
            if lines:
                hidden.update(stack.enter_context(override_services(project, {service: lines})))
            folder = project.compose_folder
            words[:0] = stack.enter_context(project.prepare_compose())
        try:
            return attach_program([*words, "--", service, *command], size, folder, hidden)
        except BaseException:
            _remove_containers([container])
            raise


def remove_one_offs(project: HostProject) -> None:
    """Stop and remove the project's one-off containers, also those of a `docker compose run` by hand."""

    def list_ids() -> list[str]:
        return [e["Id"] for e in _list_entries(project) if get_label(e, "project") == project.name]

    if ids := list_ids():
        _remove_containers(ids, project.stop_seconds)
    # Until Docker has ended a removal of its own, the volumes are in use.
    deadline = time.monotonic() + REMOVAL_SECONDS
    while list_ids():
        if time.monotonic() > deadline:
            raise Failure("the one-off containers can't be removed", "", "`overweave ps` lists them")
        time.sleep(0.1)


def _list_entries(project: HostProject) -> list[Any]:
    return [e for e in project.engine.get("/containers/json?all=1") if is_one_off(e.get("Labels") or {})]


def _remove_containers(names: list[str], seconds: int | None = None) -> None:
    # Docker may be removing them by itself, or may not have created them yet, so both can fail.
    run_program("", "docker", "stop", *list_time_options(seconds), *names)
    run_program("", "docker", "rm", "--force", *names)
