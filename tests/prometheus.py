"""Debian's Prometheus and node_exporter, unpacked into the lab's cache. Installed, they would run here."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

from tests.harness.tiers import skip_for_lack_of

from overweave.lab.locking import locked
from overweave.lab.spec import cache_root

PACKAGES = ("prometheus", "prometheus-node-exporter")


def program(name: str) -> Path:
    """The first call downloads the packages."""
    cache = cache_root() if os.geteuid() == 0 else Path(__file__).parents[1] / "build"
    folder = cache / "prometheus"
    cache.mkdir(parents=True, exist_ok=True)
    with locked(cache / "prometheus.lock"):
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=cache) as work:
                download = f"apt-get download -qq {' '.join(PACKAGES)}"
                unpack = 'for package in *.deb; do dpkg-deb --extract "$package" root; done'
                script = f"{download} || {{ apt-get update -qq; {download}; }}; {unpack}"
                if subprocess.run(("sh", "-ec", script), cwd=work).returncode:
                    skip_for_lack_of("package lists from which apt can download Prometheus")
                Path(work, "root/usr/bin").rename(folder)
    return folder / name


def promtool(*words: str, stdin: str = "", cwd: Path | None = None) -> str:
    """It must succeed."""
    ended = subprocess.run(
        (program("promtool"), *words), input=stdin, cwd=cwd, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout
