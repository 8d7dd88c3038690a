"""Pulls, builds and copies images, and lets Compose try a project's files outside its folder."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
from typing import TYPE_CHECKING, Any

from overweave.agent.model.placement import SCRATCH_FOLDER

from .file_actions import choose_actions
from .files import apply_actions
from .frames import Failure
from .ports import require_free_ports
from .project import HostProject, get_login_home, receive_input, run_program, run_with_progress, send_output

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def _receive_scratch_files(files: dict[str, Any], scopes: dict[str, str]) -> Iterator[None]:
    shutil.rmtree(SCRATCH_FOLDER, ignore_errors=True)
    try:
        apply_actions({}, files, scopes, choose_actions({}, files, scopes))
        yield
    finally:
        shutil.rmtree(SCRATCH_FOLDER, ignore_errors=True)


def verify_files(
    project: HostProject,
    files: dict[str, Any],
    scopes: dict[str, str],
    folder: str,
    services: list[str],
    arriving: list[str],
) -> None:
    """Raise `Failure` unless Compose accepts the files, and finds exactly these services in them, and the
    ports of the ``arriving`` ones are free."""
    command = ("Compose refuses the project", "docker", "compose", "config")
    with _receive_scratch_files(files, scopes):
        found = run_program(*command, "--services", folder=folder).split()
        resolved = json.loads(run_program(*command, "--format=json", folder=folder)) if arriving else {}
    if set(found) != set(services):
        raise Failure(f"Compose would run {', '.join(sorted(found))} here, and not {', '.join(services)}")
    for name in arriving:
        require_free_ports(
            project, name, resolved["services"][name].get("ports") or (), {*services} - {*arriving}
        )


def _find_docker_command() -> tuple[str, ...]:
    """Return `docker` with the registry logins of the user who ran sudo, if there are any."""
    folder = f"{get_login_home()}/.docker"
    with contextlib.suppress(OSError, ValueError), open(f"{folder}/config.json", "rb") as file:
        if any(map(json.load(file).get, ("auths", "credHelpers"))):
            return "docker", "--config", folder
    return ("docker",)


def pull_image(project: HostProject, image: str, platform: str) -> None:
    options = [f"--platform={platform}"] if platform else []
    run_with_progress(
        f"the image {image} can't be pulled", *_find_docker_command(), "pull", *options, "--", image
    )


def find_image_id(project: HostProject, image: str) -> str:
    return str((project.engine.get(f"/images/{image}/json") or {}).get("Id", ""))


def build_images(
    project: HostProject,
    files: dict[str, Any],
    scopes: dict[str, str],
    folder: str,
    builds: list[list[str]],
    pull: bool,
) -> None:
    """Build images one after the other. Each of ``builds`` is a service, its image and its sources'
    digest."""
    with _receive_scratch_files(files, scopes):
        for service, image, digest in builds:
            run_with_progress(
                f"the image of {service} can't be built",
                "docker",
                "compose",
                f"--env-file={SCRATCH_FOLDER}/.env",
                "build",
                *["--pull"] * pull,
                "--",
                service,
                folder=folder,
            )
            _record_image(project, image, digest)


def send_image(project: HostProject, image: str) -> None:
    send_output(f"the image {image} can't be read", "docker", "save", "--", image)


def receive_image(project: HostProject, image: str, digest: str) -> None:
    receive_input(f"the image {image} can't be loaded", "docker", "load")
    _record_image(project, image, digest)


def receive_running_image(project: HostProject, tag: str) -> None:
    """Load an image that was saved by its ID, which may be another in this host's kind of store, and tag
    it."""
    output = receive_input(f"the image {tag} can't be loaded", "docker", "load", "--quiet")
    if not (loaded := re.search(r"Loaded image(?: ID)?: (\S+)", output)):
        raise Failure(f"the image {tag} can't be loaded", output)
    run_program(f"the image {tag} can't be tagged", "docker", "tag", loaded[1], tag)


def _record_image(project: HostProject, image: str, digest: str) -> None:
    project.record["built"][image] = [digest, find_image_id(project, image)]
    project.save_record()
