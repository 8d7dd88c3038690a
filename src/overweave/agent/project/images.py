"""Describes, pulls and builds images."""

from __future__ import annotations

import hashlib
import json
import os
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.needs import BuildOrder, HostImage
from overweave.agent.model.placement import SCRATCH_FOLDER
from overweave.agent.model.shipping import (
    FileRow,
)

from .logins import run_with_logins
from .project import HostProject
from .scratch import receive_scratch_files
from .state import parse_time

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

SETTINGS = (
    *("Cmd", "Entrypoint", "Env", "ExposedPorts", "Healthcheck", "Labels", "OnBuild", "Shell"),
    *("StopSignal", "User", "Volumes", "WorkingDir"),
)
"""Engines differ in the other fields of an image's ``Config``, and in how they print an empty one."""


def list_layers(image: Any) -> list[str]:
    return list(image["RootFS"].get("Layers") or ())


def digest_content(image: Any) -> str:
    """Return the ``content`` of a `HostImage` from the engine's description; "" for None."""
    if not image:
        return ""
    settings = {key: value for key, value in (image["Config"] or {}).items() if key in SETTINGS and value}
    text = json.dumps([list_layers(image), settings], sort_keys=True)
    return f"{image['Architecture']}:{hashlib.sha256(text.encode()).hexdigest()}"


def inspect_image(project: HostProject, name: str) -> HostImage:
    """Return the image with a name or an ID."""
    if not (image := project.engine.get(f"/images/{name}/json")):
        return HostImage()
    # A pull does not set this time in every kind of store.
    tagged = (image.get("Metadata") or {}).get("LastTagTime") or ""
    fetched = max(project.record["pulled"].get(name, 0), parse_time(tagged) if tagged > "1971" else 0)
    declared = (image["Config"] or {}).get("Volumes") or ()
    volumes = tuple(sorted(os.path.normpath(os.path.join("/", target)) for target in declared))
    return HostImage(image["Id"], digest_content(image), image.get("Created") or "", fetched, volumes)


def list_image_volumes(project: HostProject, image: str) -> Sequence[str]:
    return inspect_image(project, image).volumes


def pull_image(project: HostProject, image: str, platform: str) -> None:
    options = [f"--platform={platform}"] if platform else []
    run_with_logins(
        f"the image {image} can't be pulled", "docker", "pull", *options, "--", image, user_first=True
    )
    project.record["pulled"][image] = time.time()
    project.record["built"].pop(image, None)
    project.save_record()


def build_images(
    project: HostProject,
    rows: Mapping[str, FileRow],
    scopes: dict[str, str],
    folder: str,
    builds: Sequence[BuildOrder],
) -> None:
    """Build images one after the other."""
    with receive_scratch_files(rows, scopes):
        for build in builds:
            run_with_logins(
                f"the image of {build['service']} can't be built",
                *("docker", "compose", f"--env-file={SCRATCH_FOLDER}/.env", "build"),
                *["--pull"] * build["pull"],
                *("--", build["service"]),
                folder=folder,
                user_first=False,
            )
            bases = {base: inspect_image(project, base).content for base in build["bases"]}
            project.record["bases"][build["images"][0]] = bases
            for image in build["images"]:
                record_build(project, image, build["digest"])


def record_build(project: HostProject, image: str, digest: str) -> None:
    """Note that an image is ours. ``digest`` is that of its sources; "" for the copy of a pulled one."""
    project.note_own_image(image_id := inspect_image(project, image).id, image)
    if digest:
        project.record["built"][image] = [digest, image_id]
    project.save_record()
