"""Says which image a name, an ID or a container means, in terms that are the same on all hosts."""

from __future__ import annotations

import hashlib
import json
import os
from typing import Any

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.agent.model.needs import ARCHITECTURES, HostImage
from overweave.agent.model.releases import (
    TAG_REPOSITORIES,
    collect_image_contents,
    list_versions,
    make_release_tag,
    spell_former_tag,
)
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import parse_time

from .store import read_classic_config, read_raw_config, uses_containerd

SETTINGS = (
    *("Cmd", "Entrypoint", "Env", "ExposedPorts", "Healthcheck", "Labels", "OnBuild", "Shell"),
    *("StopSignal", "User", "Volumes", "WorkingDir"),
)
"""Engines differ in the other fields of an image's ``Config``, and in how they print an empty one."""


def read_image(project: HostProject, name: str) -> Any:
    """Return the engine's description of an image, completed from its store; None if the host lacks it."""
    image = project.engine.get(f"/images/{name}/json")
    if not image and (former := spell_former_tag(name)):
        image = project.engine.get(f"/images/{former}/json")
    if not image:
        return None
    corrected = {**image, **_read_corrections(project, image)}
    if corrected == image:
        return image
    # A release of an earlier build may know the image only by what the engine says.
    content = digest_content(image)
    is_known = content in collect_image_contents(list_versions(project.record["history"]))
    return image if is_known or make_release_tag(project.name, content) in list_tags(image) else corrected


def _read_corrections(project: HostProject, image: Any) -> dict[str, Any]:
    """Return the fields of an image that its engine may have left out or rewritten, as its builder wrote
    them."""
    architecture = image["Architecture"] or ARCHITECTURES.get(os.uname().machine, "")
    # Engines before 25 have this field, and drop some settings: a check's start interval, for one.
    if not image["Architecture"] or "VirtualSize" in image:
        raw = read_raw_config(project, image["Id"], architecture)
        return _describe_raw_config(raw) if raw else {}
    # From 29 on, Docker's own store turns the port 8080 into 8080/tcp, and 53/UDP into 53/udp.
    driver = image.get("GraphDriver") or {}
    if not (image["Config"] or {}).get("ExposedPorts") or driver.get("Name") in (None, "overlayfs"):
        return {}
    # The engine would name its folder, too, but first waits for a swarm's leader.
    root = (driver.get("Data") or {}).get("UpperDir", "").rpartition(f"/{driver['Name']}/")[0]
    if root:
        raw = read_classic_config(root, driver["Name"], image["Id"])
    else:
        raw = read_raw_config(project, image["Id"], architecture)
    ports = ((raw or {}).get("config") or {}).get("ExposedPorts")
    return {"Config": {**image["Config"], "ExposedPorts": {port: {} for port in ports}}} if ports else {}


def _describe_raw_config(raw: Any) -> dict[str, Any]:
    """Return the fields that the newest engines make of an image's configuration."""
    settings = dict(raw.get("config") or {})
    settings["Healthcheck"] = {
        key: value for key, value in (settings.get("Healthcheck") or {}).items() if value
    }
    return {
        "Architecture": raw.get("architecture", ""),
        "Os": raw.get("os", ""),
        "Variant": raw.get("variant", ""),
        "Created": raw.get("created", ""),
        "Config": settings,
        "RootFS": {"Layers": raw["rootfs"].get("diff_ids")},
    }


def list_tags(image: Any) -> list[str]:
    return [tag for tag in image["RepoTags"] or () if not tag.startswith("<none>")]


def list_layers(image: Any) -> list[str]:
    return list(image["RootFS"].get("Layers") or ())


def digest_content(image: Any) -> str:
    """Return the ``content`` of a `HostImage` from its description. An image of which nothing can be read
    equals only itself."""
    if not image["Architecture"] and not list_layers(image):
        return f"unknown:{image['Id'].partition(':')[2]}"
    settings = {key: value for key, value in (image["Config"] or {}).items() if key in SETTINGS and value}
    text = json.dumps([list_layers(image), settings], sort_keys=True)
    return f"{image['Architecture']}:{hashlib.sha256(text.encode()).hexdigest()}"


def inspect_image(project: HostProject, name: str) -> HostImage:
    """Return the image with a name or an ID."""
    if not (image := read_image(project, name)):
        return HostImage()
    # A pull does not set this time in every kind of store.
    tagged = (image.get("Metadata") or {}).get("LastTagTime") or ""
    fetched = max(project.record["pulled"].get(name, 0), parse_time(tagged) if tagged > "1971" else 0)
    declared = (image["Config"] or {}).get("Volumes") or ()
    volumes = tuple(sorted(os.path.normpath(os.path.join("/", target)) for target in declared))
    is_composed = PROJECT_LABEL in ((image["Config"] or {}).get("Labels") or ())
    created = image.get("Created") or ""
    return HostImage(image["Id"], digest_content(image), created, fetched, is_composed, volumes)


def inspect_container_image(project: HostProject, entry: Any) -> HostImage:
    """Return the image of a listed container.

    In containerd's store, its ID is that of an index of all platforms. That may be gone, after a newer index
    with the same image for this platform has taken its name.
    """
    image = inspect_image(project, entry["ImageID"])
    if image.id or not (own := entry.get("ImageManifestDescriptor")):
        return image
    for other in project.engine.get("/images/json?manifests=1"):
        if any(
            manifest["ID"] == own["digest"] and manifest["Size"]["Content"]
            for manifest in other.get("Manifests") or ()
        ):
            return inspect_image(project, other["Id"])
    return image


def list_references(project: HostProject, image: Any) -> list[str]:
    """Return the names with a digest under which a registry may have an image. containerd's store makes one
    up for each of its tags."""
    if image["Id"] in project.record["own_images"] and uses_containerd(project):
        return []
    return [name for name in image.get("RepoDigests") or () if name.partition("@")[0] not in TAG_REPOSITORIES]
