"""Debian's Prometheus and node_exporter."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.debian_programs import unpack_programs


def ensure_program(name: str) -> Path:
    return unpack_programs("prometheus", "prometheus-node-exporter") / name


def run_promtool(*args: str, stdin: str = "", cwd: Path | None = None) -> str:
    """Run promtool, assert that it succeeds, and return its output."""
    result = subprocess.run(
        (ensure_program("promtool"), *args), input=stdin, cwd=cwd, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout
