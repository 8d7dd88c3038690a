"""Debian's programs, unpacked into the lab's cache. Installing them would start their services, or replace
this machine's own version."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

from tests.harness.tiers import skip_for_lack_of

from overweave.core.errors import LabUnavailable
from overweave.lab import rsync_builds
from overweave.lab.locking import locked
from overweave.lab.spec import cache_root

RSYNC_VERSIONS = tuple(rsync_builds.SUITES)


def unpack_programs(*packages: str, below: str = "usr/bin") -> Path:
    """Return the folder with the packages' programs. The first call downloads them."""
    cache = cache_root() if os.geteuid() == 0 else Path(__file__).parents[1] / "build"
    folder = cache / packages[0]
    cache.mkdir(parents=True, exist_ok=True)
    with locked(cache / f"{packages[0]}.lock"):
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=cache) as work:
                download = f"apt-get download -qq {' '.join(packages)}"
                unpack = 'for package in *.deb; do dpkg-deb --extract "$package" root; done'
                script = f"{download} || {{ apt-get update -qq; {download}; }}; {unpack}"
                if subprocess.run(("sh", "-ec", script), cwd=work).returncode:
                    skip_for_lack_of(f"package lists from which apt can download {packages[0]}")
                Path(work, "root", below).rename(folder)
    return folder


def unpack_rsync(version: str) -> Path:
    """Return a program that runs one of `RSYNC_VERSIONS` on this machine, as root. The first call downloads
    it."""
    try:
        return rsync_builds.ensure_build(version, print).program
    except LabUnavailable as error:
        return skip_for_lack_of(f"Debian's rsync {version} ({error.message})")
