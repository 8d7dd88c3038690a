"""Reads what the engine keeps of an image, where its API leaves that out.

containerd's store can have an image without all its blobs: a pull skips a layer that is unpacked already,
even if the host has it only with another compression (moby#49473). Such an image runs. But Docker from 28.0
to 29.1.1 describes it as empty, and `docker save` leaves it out and exits with 0.
"""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING, Any, NamedTuple

from overweave.agent.model.docker_insides import CONTAINERD_SOCKET
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, run_program

if TYPE_CHECKING:
    from collections.abc import Iterator

DEFAULT_CONTAINERD = {"Address": CONTAINERD_SOCKET, "Namespaces": {"Containers": "moby"}}
"""Engines before 27 don't name theirs."""

_engine_info: dict[str, Any] = {}
_documents: dict[str, Any] = {}


class StoredImage(NamedTuple):
    """The ``manifest`` of an image for one platform, and its ``config``, both as in the OCI specification."""

    manifest: Any
    config: Any

    def list_layers(self) -> list[tuple[str, Any]]:
        """Return the digest of each layer's files, with the descriptor of its blob."""
        return list(zip(self.config["rootfs"]["diff_ids"] or (), self.manifest["layers"] or ()))


def _read_engine_info(project: HostProject) -> dict[str, Any]:
    if not _engine_info:
        _engine_info.update(project.engine.get("/info"))
    return _engine_info


def uses_containerd(project: HostProject) -> bool:
    status = _read_engine_info(project).get("DriverStatus") or ()
    return ["driver-type", "io.containerd.snapshotter.v1"] in status


def make_content_command(project: HostProject, *words: str) -> tuple[str, ...]:
    """Return a command of containerd's own client, which comes in its package."""
    found: Any = _read_engine_info(project).get("Containerd") or DEFAULT_CONTAINERD
    options = f"--address={found['Address']}", f"--namespace={found['Namespaces']['Containers']}"
    return "ctr", *options, "content", *words


def _read_document(project: HostProject, digest: str) -> Any:
    """Return a blob of JSON; None if it can't be had."""
    if digest not in _documents:
        with contextlib.suppress(Failure, OSError, ValueError):
            command = make_content_command(project, "get", digest)
            _documents[digest] = json.loads(run_program("the blob can't be read", *command))
    return _documents.get(digest)


def _walk_manifests(project: HostProject, digest: str) -> Iterator[StoredImage]:
    """Yield the platforms that the store has of an image, without the attestations."""
    document = _read_document(project, digest) or {}
    for child in document.get("manifests") or ():
        if (child.get("platform") or {}).get("os") != "unknown":
            yield from _walk_manifests(project, child["digest"])
    if "config" in document and "rootfs" in (
        config := _read_document(project, document["config"]["digest"]) or {}
    ):
        yield StoredImage(document, config)


def read_stored_image(project: HostProject, image_id: str, architecture: str = "") -> StoredImage | None:
    """Return an image of containerd's store, if possible for this architecture; None if it can't be read."""
    found = list(_walk_manifests(project, image_id))
    return max(found, key=lambda image: image.config.get("architecture") == architecture, default=None)


def read_raw_config(project: HostProject, image_id: str, architecture: str) -> Any:
    """Return an image's configuration as its builder wrote it, in either store; None if it can't be read."""
    if uses_containerd(project):
        stored = read_stored_image(project, image_id, architecture)
        return stored.config if stored else None
    info = _read_engine_info(project)
    return read_classic_config(info["DockerRootDir"], info["Driver"], image_id)


def read_classic_config(root: str, driver: str, image_id: str) -> Any:
    """Return an image's configuration from Docker's own store; None if it can't be read."""
    folder = f"{root}/image/{driver}/imagedb/content"
    with contextlib.suppress(OSError, ValueError), open(f"{folder}/{image_id.replace(':', '/')}") as file:
        return json.load(file)
    return None


def list_blobs(project: HostProject) -> set[str]:
    """Return the digests of all blobs in containerd's store; none if it can't be asked."""
    with contextlib.suppress(Failure, OSError):
        command = make_content_command(project, "ls", "--quiet")
        return {*run_program("the blobs can't be listed", *command).split()}
    return set()


def is_whole(project: HostProject, image_id: str, architecture: str) -> bool:
    """Return whether the host surely has all layers of an image."""
    if not uses_containerd(project):
        return True
    stored, blobs = read_stored_image(project, image_id, architecture), list_blobs(project)
    return bool(stored and all(blob["digest"] in blobs for _, blob in stored.list_layers()))


def index_layers(project: HostProject) -> dict[str, Any]:
    """Return the descriptor of a blob that containerd's store has for each layer, by the digest of its
    files."""
    blobs = list_blobs(project)
    return {
        layer: blob
        for entry in project.engine.get("/images/json")
        for stored in _walk_manifests(project, entry["Id"])
        for layer, blob in stored.list_layers()
        if blob["digest"] in blobs
    }
