"""Reads image archives on the operator's machine."""

from __future__ import annotations

import contextlib
import json
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping
from enum import Enum, auto

from overweave.core.errors import UsageError
from overweave.core.image_names import normalise_image_name, parse_image_name
from overweave.core.model import ImageArchive
from overweave.core.printable import to_safe_line
from overweave.remote.facts.base.parsing import PARSE_ERRORS

from . import oci_layout

PROGRAM_PATH_PATTERN = re.compile(r"(?:usr/(?:local/)?)?s?bin/[^/]+")
"""Where a root file system has its programs."""
ELF_MACHINES = {3: "386", 21: "ppc64le", 22: "s390x", 40: "arm", 62: "amd64", 183: "arm64", 243: "riscv64"}
ARCHIVE_READ_ERRORS = (OSError, EOFError, tarfile.TarError, *PARSE_ERRORS)


class ArchiveFormat(Enum):
    """The format of an image archive.

    - ``SAVED``: the output of ``docker save``.
    - ``LAYOUT``: an OCI image layout.
    - ``TREE``: a root file system.
    """

    SAVED = auto()
    LAYOUT = auto()
    TREE = auto()


def verify_archive(image: str, archive: ImageArchive) -> ArchiveFormat:
    """Check that an archive has the image, and return its format. Raises `UsageError` if it can't be read, or
    lacks the image."""
    return _inspect_archive(image, archive)[0]


def list_archive_architectures(image: str, archive: ImageArchive) -> frozenset[str]:
    """Return the architectures for which an archive has the image; none if it does not say. Raises like
    `verify_archive`."""
    found = _inspect_archive(image, archive)[1]
    return frozenset() if "" in found else frozenset(to_safe_line(name, 20) for name in found)


def _inspect_archive(image: str, archive: ImageArchive) -> tuple[ArchiveFormat, list[str]]:
    """Return an archive's format, and the architectures for which it has the image."""
    name = parse_image_name(image)
    if name.digest:
        raise UsageError(
            f"image archive {archive.path} can't provide {image}: engines know digests only of images that "
            "they pulled",
            hint=f"name the image by a tag, such as {name.repository}:{name.tag or 'latest'}",
        )
    try:
        with tarfile.open(archive.path) as tar:
            files = oci_layout.index_tar_members(tar)
            if manifest := files.get("manifest.json"):
                form, image_architectures = _inspect_docker_save(
                    tar, files, image, oci_layout.read_json(tar, manifest)
                )
            elif oci_layout.MARKER_FILE in files:
                form, image_architectures = (
                    ArchiveFormat.LAYOUT,
                    [m.architecture for m in oci_layout.find_image(tar, files, image)],
                )
            else:
                form, image_architectures = ArchiveFormat.TREE, [_detect_rootfs_architecture(tar, files)]
    except ARCHIVE_READ_ERRORS as e:
        raise make_unreadable_error(image, archive, e) from e
    if not image_architectures:
        raise make_missing_image_error(image, archive)
    if form is ArchiveFormat.TREE and not _has_programs(files, archive):
        raise UsageError(
            f"image archive {archive.path} has neither an image nor the root file system of one: it has no "
            "folder `bin` or `usr/bin` with programs",
            hint=_format_docker_save_hint(image, archive),
        )
    return form, image_architectures


def _inspect_docker_save(
    tar: tarfile.TarFile, files: oci_layout.Files, image: str, entries: object
) -> tuple[ArchiveFormat, list[str]]:
    """Return the format in which to load a ``docker save`` archive, and the image's architectures.

    ``entries`` is the parsed manifest.json. An archive with several architectures is loaded as an OCI
    layout.
    """
    configs = [
        files.get(entry.get("Config", ""))
        for entry in (entries if isinstance(entries, list) else [])
        if isinstance(entry, dict)
        and normalise_image_name(image)
        in {normalise_image_name(t) for t in entry.get("RepoTags") or () if isinstance(t, str)}
    ]
    if configs and oci_layout.MARKER_FILE in files:
        # With containerd's image store, `docker save` writes every architecture that it has into the layout,
        # and only one into manifest.json.
        with contextlib.suppress(*PARSE_ERRORS):
            if len(found := {m.architecture for m in oci_layout.find_image(tar, files, image)}) > 1:
                return ArchiveFormat.LAYOUT, sorted(found)
    return ArchiveFormat.SAVED, [
        (c and oci_layout.read_json(tar, c).get("architecture")) or "" for c in configs
    ]


def _detect_rootfs_architecture(tar: tarfile.TarFile, files: Mapping[str, tarfile.TarInfo]) -> str:
    """Return the architecture in the ELF header of a root file system's first program; empty if there is
    none."""
    for name, member in files.items():
        if PROGRAM_PATH_PATTERN.fullmatch(name) and member.isfile() and (file := tar.extractfile(member)):
            header = file.read(20)
            if header.startswith(b"\x7fELF"):
                machine = int.from_bytes(header[18:], "big" if header[5:6] == b"\2" else "little")
                return ELF_MACHINES.get(machine, "")
    return ""


def _has_programs(files: Mapping[str, tarfile.TarInfo], archive: ImageArchive) -> bool:
    """Return whether an archive appears to contain executables, as a root file system does.

    That is the case if it has a file in a usual program folder or an executable at its top level, or if
    the inventory gives an absolute path as the image's entrypoint or command.
    """
    named = any(words[0].startswith("/") for words in (archive.entrypoint, archive.command) if words)
    return named or any(
        PROGRAM_PATH_PATTERN.fullmatch(name) or ("/" not in name and member.isfile() and member.mode & 0o100)
        for name, member in files.items()
    )


def stream_archive(
    image: str,
    archive: ImageArchive,
    form: ArchiveFormat,
    architecture: str,
    on_progress: Callable[[int, int], None],
) -> Iterator[bytes]:
    """Return the chunks to upload to an engine: the file itself, or an OCI layout converted to the form of
    ``docker save``.

    Most engines read no other form. ``on_progress`` is called with the bytes so far and the total. Raises
    `UsageError`.
    """
    try:
        if form is ArchiveFormat.LAYOUT:
            size, data = oci_layout.convert_to_docker_save(archive.path, image, architecture)
        else:
            size, data = archive.path.stat().st_size, _read_chunks(archive)
    except ARCHIVE_READ_ERRORS as e:
        raise make_unreadable_error(image, archive, e) from e

    def yield_with_progress() -> Iterator[bytes]:
        """Yield the archive's chunks, and report the bytes so far to the progress callback."""
        bytes_sent = 0
        try:
            for chunk in data:
                bytes_sent += len(chunk)
                on_progress(bytes_sent, size)
                yield chunk
        except ARCHIVE_READ_ERRORS as e:
            raise make_unreadable_error(image, archive, e) from e

    return yield_with_progress()


def _read_chunks(archive: ImageArchive) -> Iterator[bytes]:
    with archive.path.open("rb") as file:
        while chunk := file.read(oci_layout.CHUNK_BYTES):
            yield chunk


def format_import_instructions(archive: ImageArchive) -> list[str]:
    """Return the inventory's entrypoint and command as Dockerfile lines, because a root file system has no
    metadata."""
    words_by_instruction = {"ENTRYPOINT": archive.entrypoint, "CMD": archive.command}
    return [f"{key} {json.dumps(list(words))}" for key, words in words_by_instruction.items() if words]


def make_unreadable_error(image: str, archive: ImageArchive, error: Exception) -> UsageError:
    """Build the error for an image archive that can't be read, with a hint on how to create one."""
    reason = getattr(error, "strerror", None) or str(error)
    if isinstance(error, LookupError | TypeError | AttributeError):
        reason = f"its list of images can't be read: {type(error).__name__}: {error}"
    return UsageError(
        f"image archive {archive.path}: {reason}", hint=_format_docker_save_hint(image, archive)
    )


def make_missing_image_error(image: str, archive: ImageArchive) -> UsageError:
    return UsageError(
        f"image archive {archive.path} does not contain {image}",
        hint=_format_docker_save_hint(image, archive),
    )


def _format_docker_save_hint(image: str, archive: ImageArchive) -> str:
    return f"create it with `docker save -o {archive.path.name} {image}`"
