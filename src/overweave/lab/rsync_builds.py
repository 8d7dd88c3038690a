"""Debian's builds of rsync in the versions that people's hosts have, each downloaded once and then cached."""

from __future__ import annotations

import hashlib
import inspect
import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from overweave.core.errors import LabUnavailable
from overweave.core.frozen import frozen

from . import packages
from .image import FALLBACK_MIRROR
from .locking import locked
from .spec import cache_root

CURRENT = "current"
SUITES = {"3.2.3": "bullseye", "3.2.7": "bookworm", CURRENT: "trixie"}
"""The Debian release that has each version."""

PROGRAM = """\
#!/bin/sh
# It needs the libraries of its own Debian release.
exec {folder}/ld.so --library-path {folder} {folder}/rsync.bin "$@"
"""


@frozen
class Build:
    """A version of rsync in the cache."""

    folder: Path

    @property
    def program(self) -> Path:
        """Runs this version on this machine."""
        return self.folder / "rsync"

    @property
    def archives(self) -> Path:
        """The folder with its package, and those of all that it needs."""
        return self.folder / "archives"


def ensure_build(version: str, progress: Callable[[str], None]) -> Build:
    """Return a version in `SUITES`, downloading it if it is not cached. Raises `LabUnavailable`."""
    digest = hashlib.sha256(inspect.getsource(sys.modules[__name__]).encode())
    build = Build(cache_root() / f"rsync-{version}-{digest.hexdigest()[:12]}")
    if build.folder.is_dir():
        return build
    cache_root().mkdir(mode=0o700, parents=True, exist_ok=True)
    with locked(cache_root() / f"rsync-{version}.lock"):
        if not build.folder.is_dir():
            progress(f"fetching rsync of {SUITES[version]}: some seconds, once")
            partial = cache_root() / f".rsync-{version}.partial"
            shutil.rmtree(partial, ignore_errors=True)
            try:
                _download_build(version, Build(partial), build.folder)
                partial.rename(build.folder)
            finally:
                shutil.rmtree(partial, ignore_errors=True)
    return build


def _download_build(version: str, build: Build, final_folder: Path) -> None:
    rootfs = build.folder / "rootfs"
    # Any revision will do. Security updates bring other versions, so they are left out.
    wanted = "rsync" if version == CURRENT else f"rsync={version}-*"
    try:
        packages.download((wanted,), SUITES[version], rootfs, FALLBACK_MIRROR)
    except LabUnavailable as error:
        raise LabUnavailable(
            f"rsync {version} can't be fetched from Debian's {SUITES[version]}: {error.message}",
            hint="this machine must reach a mirror of Debian that still has that version, once",
        ) from error
    # Older releases keep some libraries in /lib.
    for library in (*rootfs.glob("lib/*/*.so*"), *rootfs.glob("usr/lib/*/*.so*")):
        if "-linux-" in library.parent.name and not os.path.lexists(build.folder / library.name):
            shutil.copy(library, build.folder, follow_symlinks=False)
    (build.folder / "ld.so").symlink_to(next(build.folder.glob("ld-linux-*.so.*")).name)
    (rootfs / "usr/bin/rsync").rename(build.folder / "rsync.bin")
    (rootfs / "var/cache/apt/archives").rename(build.archives)
    shutil.rmtree(rootfs)
    build.program.write_text(PROGRAM.format(folder=final_folder))
    build.program.chmod(0o755)
