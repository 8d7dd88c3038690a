"""A project of `scripts/bench releases` on a deployed fleet."""

from __future__ import annotations

import contextlib
import shutil
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from benchmarks import process
from benchmarks.debian_image import DebianImage
from benchmarks.stock_image import STOCK
from benchmarks.workload import Workload

PROJECTS = Path(__file__).with_name("projects")


@dataclass(frozen=True)
class Bed:
    """``checkout`` is the revision that is measured, if that is not the working tree."""

    workload: Workload
    backend: str
    checkout: Path | None
    runs: int

    def load_stock_image(self, *others: DebianImage) -> None:
        for image in (STOCK, *others):
            image.load(*(h for h in self.workload.hosts if not h.run(("docker", "inspect", image.name)).ok))

    @contextlib.contextmanager
    def open_project(self, name: str) -> Iterator[Project]:
        """Yield a project with the files of that name, if there are any, and take it down afterwards."""
        with tempfile.TemporaryDirectory() as temporary:
            project = Project(self, Path(temporary, name))
            project.folder.mkdir()
            if (PROJECTS / name).exists():
                shutil.copytree(PROJECTS / name, project.folder, dirs_exist_ok=True)
            yield project
            # Plain Compose would reuse the overlay, where each new container gets another address.
            project.run("down", "--volumes", "--networks")


@dataclass(frozen=True)
class Project:
    bed: Bed
    folder: Path

    def set_version(self, version: str) -> None:
        (self.folder / ".env").write_text(f"VERSION={version}\n")

    def run(self, task: str, *options: str, status: int = 0) -> process.Ended:
        """Run a task, which must end with this exit code."""
        files = () if task == "drain" else ("--compose", str(self.folder))
        done = self.bed.workload.fab(task, *options, "--yes", *files, checkout=self.bed.checkout)
        if done.status != status:
            sys.exit(f"{task} ended with exit code {done.status}, and not {status}:\n{done.err}{done.out}")
        return done
