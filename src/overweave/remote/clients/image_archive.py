"""Reads image archives on the operator's machine."""

from __future__ import annotations

import contextlib
import json
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping
from enum import Enum, auto

from overweave.core.errors import UsageError
from overweave.core.image_names import listed_name, parse_image_name
from overweave.core.model import Archive
from overweave.core.printable import one_line
from overweave.remote.facts.parsing import NONSENSE

from . import oci_layout

PROGRAMS = re.compile(r"(?:usr/(?:local/)?)?s?bin/[^/]+")
"""Where a root file system has its programs."""
ELF_MACHINES = {3: "386", 21: "ppc64le", 22: "s390x", 40: "arm", 62: "amd64", 183: "arm64", 243: "riscv64"}
UNREADABLE = (OSError, EOFError, tarfile.TarError, *NONSENSE)


class Form(Enum):
    """``SAVED`` is the output of ``docker save``, ``LAYOUT`` an image layout of the OCI, and ``TREE`` a root
    file system."""

    SAVED = auto()
    LAYOUT = auto()
    TREE = auto()


def verify(image: str, archive: Archive) -> Form:
    """Find out what an archive is. Raises `UsageError` if it can't be read, or does not have that image."""
    return _inspect(image, archive)[0]


def architectures(image: str, archive: Archive) -> frozenset[str]:
    """Those for which an archive has the image; none if it does not say. Raises like `verify`."""
    found = _inspect(image, archive)[1]
    return frozenset() if "" in found else frozenset(one_line(name, 20) for name in found)


def _inspect(image: str, archive: Archive) -> tuple[Form, list[str]]:
    name = parse_image_name(image)
    if name.digest:
        raise UsageError(
            f"image archive {archive.path} can't provide {image}: engines know digests only of images that "
            "they pulled",
            hint=f"name the image by a tag, such as {name.repository}:{name.tag or 'latest'}",
        )
    try:
        with tarfile.open(archive.path) as tar:
            files = oci_layout.files_in(tar)
            if manifest := files.get("manifest.json"):
                form, found = _of_saved(tar, files, image, oci_layout.read_json(tar, manifest))
            elif oci_layout.MARK in files:
                form, found = Form.LAYOUT, [m.architecture for m in oci_layout.find_image(tar, files, image)]
            else:
                form, found = Form.TREE, [_of_programs(tar, files)]
    except UNREADABLE as e:
        raise unreadable(image, archive, e) from e
    if not found:
        raise holds_another(image, archive)
    if form is Form.TREE and not _has_programs(files, archive):
        raise UsageError(
            f"image archive {archive.path} has neither an image nor the root file system of one: it has no "
            "folder `bin` or `usr/bin` with programs",
            hint=_hint(image, archive),
        )
    return form, found


def _of_saved(
    tar: tarfile.TarFile, files: oci_layout.Files, image: str, entries: object
) -> tuple[Form, list[str]]:
    configs = [
        files.get(entry.get("Config", ""))
        for entry in (entries if isinstance(entries, list) else [])
        if isinstance(entry, dict)
        and listed_name(image) in {listed_name(t) for t in entry.get("RepoTags") or () if isinstance(t, str)}
    ]
    if configs and oci_layout.MARK in files:
        # With containerd's image store, `docker save` writes every architecture that it has into the layout,
        # and only one into manifest.json.
        with contextlib.suppress(*NONSENSE):
            if len(found := {m.architecture for m in oci_layout.find_image(tar, files, image)}) > 1:
                return Form.LAYOUT, sorted(found)
    return Form.SAVED, [(c and oci_layout.read_json(tar, c).get("architecture")) or "" for c in configs]


def _of_programs(tar: tarfile.TarFile, files: Mapping[str, tarfile.TarInfo]) -> str:
    """The architecture in the ELF header of a root file system's first program; "" if there is none."""
    for name, member in files.items():
        if PROGRAMS.fullmatch(name) and member.isfile() and (file := tar.extractfile(member)):
            header = file.read(20)
            if header.startswith(b"\x7fELF"):
                machine = int.from_bytes(header[18:], "big" if header[5:6] == b"\2" else "little")
                return ELF_MACHINES.get(machine, "")
    return ""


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
