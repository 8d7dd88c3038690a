"""Reads image archives on the operator's machine."""

from __future__ import annotations

import json
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping
from enum import Enum, auto

from overweave.core.errors import UsageError
from overweave.core.image_names import listed_name, parse_image_name
from overweave.core.model import Archive
from overweave.remote.facts.parsing import NONSENSE

from . import oci_layout

PROGRAMS = re.compile(r"(?:usr/(?:local/)?)?s?bin/[^/]+")
"""Where a root file system has its programs."""
UNREADABLE = (OSError, EOFError, tarfile.TarError, *NONSENSE)


class Form(Enum):
    """``SAVED`` is the output of ``docker save``, ``LAYOUT`` an image layout of the OCI, and ``TREE`` a root
    file system."""

    SAVED = auto()
    LAYOUT = auto()
    TREE = auto()


def verify(image: str, archive: Archive) -> Form:
    """Find out what an archive is. Raises `UsageError` if it can't be read, or does not have that image."""
    name = parse_image_name(image)
    if name.digest:
        raise UsageError(
            f"image archive {archive.path} can't provide {image}: engines know digests only of images that "
            "they pulled",
            hint=f"name the image by a tag, such as {name.repository}:{name.tag or 'latest'}",
        )
    try:
        with tarfile.open(archive.path) as tar:
            files = oci_layout.files_in(tar, until="manifest.json")
            if manifest := files.get("manifest.json"):
                is_there, form = _is_listed(image, oci_layout.read_json(tar, manifest)), Form.SAVED
            elif oci_layout.MARK in files:
                is_there, form = bool(oci_layout.find_image(tar, files, image)), Form.LAYOUT
            else:
                is_there, form = True, Form.TREE
    except UNREADABLE as e:
        raise unreadable(image, archive, e) from e
    if not is_there:
        raise holds_another(image, archive)
    if form is Form.TREE and not _has_programs(files, archive):
        raise UsageError(
            f"image archive {archive.path} has neither an image nor the root file system of one: it has no "
            "folder `bin` or `usr/bin` with programs",
            hint=_hint(image, archive),
        )
    return form


def _is_listed(image: str, images: object) -> bool:
    tags = [
        tag
        for entry in (images if isinstance(images, list) else [])
        for tag in (entry.get("RepoTags") if isinstance(entry, dict) else None) or []
    ]
    return listed_name(image) in {listed_name(tag) for tag in tags if isinstance(tag, str)}


def _has_programs(files: Mapping[str, tarfile.TarInfo], archive: Archive) -> bool:
    """A program may also be at the top, as in images of a single file, or where the inventory says."""
    named = any(words[0].startswith("/") for words in (archive.entrypoint, archive.command) if words)
    return named or any(
        PROGRAMS.fullmatch(name) or ("/" not in name and member.isfile() and member.mode & 0o100)
        for name, member in files.items()
    )


def chunks(
    image: str, archive: Archive, form: Form, architecture: str, sent: Callable[[int, int], None]
) -> Iterator[bytes]:
    """What an engine takes: the file itself, but an OCI layout in the form of ``docker save``, since most
    engines read no other. ``sent`` is called with the bytes so far and the total. Raises `UsageError`."""
    try:
        if form is Form.LAYOUT:
            size, data = oci_layout.as_saved(archive.path, image, architecture)
        else:
            size, data = archive.path.stat().st_size, _read(archive)
    except UNREADABLE as e:
        raise unreadable(image, archive, e) from e

    def counted() -> Iterator[bytes]:
        done = 0
        try:
            for chunk in data:
                done += len(chunk)
                sent(done, size)
                yield chunk
        except UNREADABLE as e:
            raise unreadable(image, archive, e) from e

    return counted()


def _read(archive: Archive) -> Iterator[bytes]:
    with archive.path.open("rb") as file:
        while chunk := file.read(oci_layout.CHUNK):
            yield chunk


def metadata(archive: Archive) -> list[str]:
    """The image's metadata from the inventory, as Dockerfile lines: a root file system has none."""
    words_of = {"ENTRYPOINT": archive.entrypoint, "CMD": archive.command}
    return [f"{key} {json.dumps(list(words))}" for key, words in words_of.items() if words]


def unreadable(image: str, archive: Archive, error: Exception) -> UsageError:
    reason = getattr(error, "strerror", None) or str(error)
    if isinstance(error, LookupError | TypeError | AttributeError):
        reason = f"its list of images can't be read: {type(error).__name__}: {error}"
    return UsageError(f"image archive {archive.path}: {reason}", hint=_hint(image, archive))


def holds_another(image: str, archive: Archive) -> UsageError:
    return UsageError(f"image archive {archive.path} does not contain {image}", hint=_hint(image, archive))


def _hint(image: str, archive: Archive) -> str:
    return f"create it with `docker save -o {archive.path.name} {image}`"
