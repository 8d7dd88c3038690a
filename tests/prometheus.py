"""Debian's Prometheus and node_exporter, unpacked into the lab's cache. Installing them would start their
services."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

from tests.harness.tiers import skip_for_lack_of

from overweave.lab.locking import locked
from overweave.lab.spec import cache_root

PACKAGES = ("prometheus", "prometheus-node-exporter")


def ensure_program(name: str) -> Path:
    """Return the path of one of the packages' programs. The first call downloads the packages."""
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


def run_promtool(*args: str, stdin: str = "", cwd: Path | None = None) -> str:
    """Run promtool, assert that it succeeds, and return its output."""
    result = subprocess.run(
        (ensure_program("promtool"), *args), input=stdin, cwd=cwd, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout
