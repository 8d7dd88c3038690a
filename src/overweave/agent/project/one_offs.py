"""Runs a command in a new container of a service."""

from __future__ import annotations

import contextlib
import json

from overweave.agent.model.releases import make_release_tag

from .console import attach_program
from .images import inspect_image
from .overrides import override_services
from .project import ENVIRONMENT, HostProject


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
) -> int:
    """Run `docker compose run` with these options, and return its exit code. An ``image`` replaces that in
    the files. The other arguments are as in `attach_docker`."""
    # Old versions of Compose take no env file here. Those that would steer Compose itself hold no secret.
    hidden = {n: v for n, v in variables.items() if n not in ENVIRONMENT and not n.startswith("COMPOSE_")}
    passed = [f"--env={name}" if name in hidden else f"--env={name}={variables[name]}" for name in variables]
    words = ["compose", "run", "--rm", "--no-deps", *["-T"] * (not size), *options, *passed]
    with contextlib.ExitStack() as stack:
        if image:
            lines = [f"image: {json.dumps(image)}", "pull_policy: never"]
            hidden.update(stack.enter_context(override_services(project, {service: lines})))
        return attach_program([*words, "--", service, *command], size, project.compose_folder, hidden)
