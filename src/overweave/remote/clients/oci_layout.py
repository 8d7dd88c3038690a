"""Reads image layouts of the Open Container Initiative, as skopeo, podman and buildx write them."""

from __future__ import annotations

import json
import tarfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from overweave.core.frozen import frozen
from overweave.core.image_names import listed_name, parse_image_name

MARK = "oci-layout"
"""The file by which a layout is recognised."""
NAME, REF = "io.containerd.image.name", "org.opencontainers.image.ref.name"
"""Annotations with an image's name. The second may have only its tag."""
CHUNK = 1 << 18
BLOCK = tarfile.BLOCKSIZE
END = bytes(2 * BLOCK)
Files = Mapping[str, tarfile.TarInfo]


@frozen
class Manifest:
    """An image for one ``architecture``, "" if the layout does not say for which. ``layers`` and ``config``
    are digests."""

    architecture: str
    config: str
    layers: tuple[str, ...]


def files_in(tar: tarfile.TarFile) -> Files:
    """Everything in an archive by its path."""
    return {member.name.removeprefix("./").strip("/"): member for member in tar}


def read_json(tar: tarfile.TarFile, member: tarfile.TarInfo) -> Any:
    file = tar.extractfile(member)
    if file is None:
        raise ValueError(f"{member.name} is no file")
    return json.load(file)


def find_image(tar: tarfile.TarFile, files: Files, image: str) -> list[Manifest]:
    """The image with that name, for each architecture. An image without a name has any, if it is the only
    one."""
    entries = read_json(tar, _file(files, "index.json"))["manifests"]
    if len(entries) > 1:
        entries = [entry for entry in entries if _names(entry)]
    return [
        manifest
        for entry in entries
        if _is_called(image, _names(entry))
        for manifest in _manifests(tar, files, entry)
    ]


def _names(entry: Mapping[str, Any]) -> list[str]:
    annotations = entry.get("annotations") or {}
    return [annotations[key] for key in (NAME, REF) if annotations.get(key)][:1]


def _is_called(image: str, names: list[str]) -> bool:
    wanted = parse_image_name(image)
    return not names or names[0] == wanted.version or listed_name(names[0]) == str(wanted)


def _manifests(tar: tarfile.TarFile, files: Files, entry: Mapping[str, Any]) -> Iterator[Manifest]:
    """The images of an entry, which may be a list of more entries."""
    platform = entry.get("platform") or {}
    if platform.get("os", "linux") != "linux":
        return  # buildx notes under "unknown" how it built the image
    content = read_json(tar, _blob(files, entry["digest"]))
    if "manifests" in content:
        for inner in content["manifests"]:
            # An engine saves the whole list, and of its images those that it has pulled.
            if _path(inner["digest"]) in files:
                yield from _manifests(tar, files, inner)
        return
    config = content["config"]["digest"]
    architecture = platform.get("architecture") or read_json(tar, _blob(files, config)).get("architecture")
    layers = tuple(layer["digest"] for layer in content["layers"])
    for digest in layers:
        _blob(files, digest)
    yield Manifest(architecture or "", config, layers)


def _blob(files: Files, digest: str) -> tarfile.TarInfo:
    return _file(files, _path(digest))


def _path(digest: str) -> str:
    return f"blobs/{digest.replace(':', '/')}"


def _file(files: Files, name: str) -> tarfile.TarInfo:
    if name not in files:
        raise ValueError(f"it is an OCI layout, but lacks {name}")
    return files[name]


def as_saved(path: Path, image: str, architecture: str) -> tuple[int, Iterator[bytes]]:
    """An image of a layout as ``docker save`` would write it, and the number of its bytes. Raises
    `ValueError` if the layout has none for that architecture."""
    with tarfile.open(path) as tar:
        files = files_in(tar)
        found = find_image(tar, files, image)
    manifest = next((m for m in found if m.architecture in (architecture, "")), None)
    if manifest is None:
        others = ", ".join(sorted({m.architecture for m in found}))
        raise ValueError(f"it has {image} for {others}, and the host needs {architecture}")
    names = {manifest.config: f"{_hex(manifest.config)}.json"}
    names |= {digest: f"{_hex(digest)}.tar" for digest in manifest.layers}
    entry = {
        "Config": names[manifest.config],
        "RepoTags": [listed_name(image)],
        "Layers": [names[digest] for digest in manifest.layers],
    }
    contents = json.dumps([entry]).encode()
    blobs = {name: _blob(files, digest) for digest, name in names.items()}
    sizes = [len(contents), *(blob.size for blob in blobs.values())]
    total = sum(BLOCK + size + _padding(size) for size in sizes) + len(END)
    return total, _written(path, blobs, contents)


def _written(path: Path, blobs: Files, manifest: bytes) -> Iterator[bytes]:
    with tarfile.open(path) as tar:
        for name, blob in blobs.items():
            yield _header(name, blob.size)
            file = tar.extractfile(blob)
            while file and (chunk := file.read(CHUNK)):
                yield chunk
            if padding := _padding(blob.size):
                yield bytes(padding)
    yield _header("manifest.json", len(manifest))
    yield manifest + bytes(_padding(len(manifest))) + END


def _header(name: str, size: int) -> bytes:
    member = tarfile.TarInfo(name)
    member.size = size
    return member.tobuf(tarfile.GNU_FORMAT)


def _padding(size: int) -> int:
    return -size % BLOCK


def _hex(digest: str) -> str:
    return digest.rpartition(":")[2]
