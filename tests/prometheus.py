"""Debian's Prometheus and node_exporter, unpacked into the lab's cache. Installed, they would run here."""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path

from overweave.lab.locking import locked
from overweave.lab.spec import cache_root

PACKAGES = ("prometheus", "prometheus-node-exporter")


def program(name: str) -> Path:
    """The first call downloads the packages."""
    folder = cache_root() / "prometheus"
    cache_root().mkdir(parents=True, exist_ok=True)
    with locked(cache_root() / "prometheus.lock"):
        if not folder.exists():
            with tempfile.TemporaryDirectory(dir=cache_root()) as work:
                download = f"apt-get download -qq {' '.join(PACKAGES)}"
                unpack = 'for package in *.deb; do dpkg-deb --extract "$package" root; done'
                script = f"{download} || {{ apt-get update -qq; {download}; }}; {unpack}"
                subprocess.run(("sh", "-ec", script), cwd=work, check=True)
                Path(work, "root/usr/bin").rename(folder)
    return folder / name


def promtool(*words: str, stdin: str = "", cwd: Path | None = None) -> str:
    """It must succeed."""
    ended = subprocess.run(
        (program("promtool"), *words), input=stdin, cwd=cwd, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout
