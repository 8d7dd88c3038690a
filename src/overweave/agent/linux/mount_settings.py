"""Reads which file systems a host is set up to mount."""

from __future__ import annotations

import contextlib
import glob
import os
import re
from typing import TYPE_CHECKING, NamedTuple

from .mounts import unescape_path

if TYPE_CHECKING:
    from collections.abc import Iterator

FSTAB, UNITS = "/etc/fstab", "/etc/systemd/system"
UNIT_ESCAPE = re.compile(rb"\\x([0-9a-f]{2})")


class MountSetting(NamedTuple):
    """A mount point, the ``file`` that has it, and whether it is mounted without anybody's help."""

    point: str
    file: str
    is_automatic: bool


def list_mount_settings() -> list[MountSetting]:
    """Return the entries of fstab, and the mount units that are enabled."""
    settings = list(_list_enabled_units())
    with contextlib.suppress(OSError), open(FSTAB, encoding="utf-8", errors="surrogateescape") as file:
        settings += parse_fstab(file.read())
    return settings


def parse_fstab(text: str) -> Iterator[MountSetting]:
    for fields in map(str.split, text.lstrip("\ufeff").splitlines()):
        if len(fields) < 2 or fields[0].startswith("#") or not fields[1].startswith("/"):
            continue
        point = os.path.normpath(unescape_path(fields[1]))
        options = fields[3].split(",") if fields[3:] else []
        yield MountSetting(point, FSTAB, "noauto" not in options or "x-systemd.automount" in options)


def decode_unit_name(name: str) -> str:
    """Return the mount point of a unit, after which systemd requires it to be named."""
    path = os.fsencode(name.rpartition(".")[0]).replace(b"-", b"/")
    return "/" + os.fsdecode(UNIT_ESCAPE.sub(lambda match: bytes([int(match[1], 16)]), path)).strip("/")


def _list_enabled_units() -> Iterator[MountSetting]:
    for link in sorted(glob.glob(f"{UNITS}/*/*mount")):
        folder, name = os.path.split(link)
        if folder.endswith((".wants", ".requires")) and os.path.exists(link):
            yield MountSetting(decode_unit_name(name), link, True)
