"""Reads image layouts of the Open Container Initiative, as skopeo, podman and buildx write them."""

from __future__ import annotations

import json
import tarfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from overweave.core.frozen import frozen
from overweave.core.image_names import normalise_image_name, parse_image_name

MARKER_FILE = "oci-layout"
"""The file by which a layout is recognised."""
NAME_ANNOTATION, REF_ANNOTATION = "io.containerd.image.name", "org.opencontainers.image.ref.name"
"""Annotations with an image's name. The second may have only its tag."""
CHUNK_BYTES = 1 << 18
TAR_BLOCK_BYTES = tarfile.BLOCKSIZE
TAR_END_MARKER = bytes(2 * TAR_BLOCK_BYTES)
Files = Mapping[str, tarfile.TarInfo]


@frozen
class Manifest:
    """The manifest of one architecture's image in an OCI image layout.

    - ``architecture``: the image's CPU architecture; empty if the layout does not name it.
    - ``config``: the digest of the image's configuration.
    - ``layers``: the digests of its layers.
    """

    architecture: str
    config: str
    layers: tuple[str, ...]


def index_tar_members(tar: tarfile.TarFile) -> Files:
    """Return all members of an archive by their normalized paths."""
    return {member.name.removeprefix("./").strip("/"): member for member in tar}


def read_json(tar: tarfile.TarFile, member: tarfile.TarInfo) -> Any:
    file = tar.extractfile(member)
    if file is None:
        raise ValueError(f"{member.name} is no file")
    return json.load(file)


def find_image(tar: tarfile.TarFile, files: Files, image: str) -> list[Manifest]:
    """Return the named image's manifest for each architecture. An unnamed image matches any name if it is the
    only one."""
    entries = read_json(tar, _require_member(files, "index.json"))["manifests"]
    if len(entries) > 1:
        entries = [entry for entry in entries if _get_annotated_names(entry)]
    return [
        manifest
        for entry in entries
        if _matches_image_name(image, _get_annotated_names(entry))
        for manifest in _walk_manifests(tar, files, entry)
    ]


def _get_annotated_names(entry: Mapping[str, Any]) -> list[str]:
    """Return a list with an index entry's preferred image name; empty if it has none."""
    annotations = entry.get("annotations") or {}
    return [annotations[key] for key in (NAME_ANNOTATION, REF_ANNOTATION) if annotations.get(key)][:1]


def _matches_image_name(image: str, names: list[str]) -> bool:
    """Return whether the first of an index entry's ``names`` is the image's name or tag. An unnamed entry
    matches any image."""
    wanted = parse_image_name(image)
    return not names or names[0] == wanted.version or normalise_image_name(names[0]) == str(wanted)


def _walk_manifests(tar: tarfile.TarFile, files: Files, entry: Mapping[str, Any]) -> Iterator[Manifest]:
    """Yield the Linux images of an index entry, which may itself be a list of entries."""
    platform = entry.get("platform") or {}
    if platform.get("os", "linux") != "linux":
        return  # buildx notes under "unknown" how it built the image
    content = read_json(tar, _require_blob(files, entry["digest"]))
    if "manifests" in content:
        for inner in content["manifests"]:
            # An engine saves the whole list, and of its images those that it has pulled.
            if _build_blob_path(inner["digest"]) in files:
                yield from _walk_manifests(tar, files, inner)
        return
    config = content["config"]["digest"]
    architecture = platform.get("architecture") or read_json(tar, _require_blob(files, config)).get(
        "architecture"
    )
    layers = tuple(layer["digest"] for layer in content["layers"])
    for digest in layers:
        _require_blob(files, digest)
    yield Manifest(architecture or "", config, layers)


def _require_blob(files: Files, digest: str) -> tarfile.TarInfo:
    """Return the archive member that holds the blob with this digest, or raise `ValueError`."""
    return _require_member(files, _build_blob_path(digest))


def _build_blob_path(digest: str) -> str:
    return f"blobs/{digest.replace(':', '/')}"


def _require_member(files: Files, name: str) -> tarfile.TarInfo:
    """Return the archive member with this name, or raise `ValueError`."""
    if name not in files:
        raise ValueError(f"it is an OCI layout, but lacks {name}")
    return files[name]


def convert_to_docker_save(path: Path, image: str, architecture: str) -> tuple[int, Iterator[bytes]]:
    """Convert an image of a layout to the form of ``docker save``, and return its size in bytes and its
    chunks.

    Raises `ValueError` if the layout has no such image for that architecture.
    """
    with tarfile.open(path) as tar:
        files = index_tar_members(tar)
        found = find_image(tar, files, image)
    manifest = next((m for m in found if m.architecture in (architecture, "")), None)
    if manifest is None:
        others = ", ".join(sorted({m.architecture for m in found}))
        raise ValueError(f"it has {image} for {others}, and the host needs {architecture}")
    names = {manifest.config: f"{_strip_digest_algorithm(manifest.config)}.json"}
    names |= {digest: f"{_strip_digest_algorithm(digest)}.tar" for digest in manifest.layers}
    entry = {
        "Config": names[manifest.config],
        "RepoTags": [normalise_image_name(image)],
        "Layers": [names[digest] for digest in manifest.layers],
    }
    contents = json.dumps([entry]).encode()
    blobs = {name: _require_blob(files, digest) for digest, name in names.items()}
    sizes = [len(contents), *(blob.size for blob in blobs.values())]
    total = sum(TAR_BLOCK_BYTES + size + _compute_tar_padding(size) for size in sizes) + len(TAR_END_MARKER)
    return total, _stream_saved_tar(path, blobs, contents)


def _stream_saved_tar(path: Path, blobs: Files, manifest: bytes) -> Iterator[bytes]:
    """Yield the chunks of a tar archive with these blobs and a manifest.json."""
    with tarfile.open(path) as tar:
        for name, blob in blobs.items():
            yield _build_tar_header(name, blob.size)
            file = tar.extractfile(blob)
            while file and (chunk := file.read(CHUNK_BYTES)):
                yield chunk
            if padding := _compute_tar_padding(blob.size):
                yield bytes(padding)
    yield _build_tar_header("manifest.json", len(manifest))
    yield manifest + bytes(_compute_tar_padding(len(manifest))) + TAR_END_MARKER


def _build_tar_header(name: str, size: int) -> bytes:
    member = tarfile.TarInfo(name)
    member.size = size
    return member.tobuf(tarfile.GNU_FORMAT)


def _compute_tar_padding(size: int) -> int:
    return -size % TAR_BLOCK_BYTES


def _strip_digest_algorithm(digest: str) -> str:
    return digest.rpartition(":")[2]
