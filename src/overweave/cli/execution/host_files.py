"""Does `up --fetch-files`: copies the files from which plain Compose has started a project."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

from rich.console import Group
from rich.text import Text

from overweave.cli.report.serialise import build_json_report
from overweave.core.compose import ComposeSource
from overweave.core.errors import UsageError
from overweave.core.printable import to_safe_line
from overweave.inventory.compose.read import read_project_name
from overweave.projects.adoption.host_files import BESIDE_SUFFIX, Fetched, fetch_origin_files

from .executor import FleetContext
from .options import Options
from .progress import Progress
from .runner import start_run

MAX_LINE_LENGTH = 500


def fetch_host_files(
    c: FleetContext, options: Options, progress: Progress, sources: Sequence[ComposeSource]
) -> None:
    """Fetch the files of one project into its folder, and report them. Raises `UsageError` and `Refused`."""
    if options.dry_run:
        raise UsageError("--fetch-files changes no host, and has no plan", hint="leave --dry-run out")
    if sources[1:]:
        raise UsageError("--fetch-files takes one project", hint="name it with -p")
    project, folder = read_project_name(sources[0]), sources[0].folder
    with start_run(c, options, progress) as run:
        fetched, words = fetch_origin_files(run.session, project, folder)
        files = [
            {"host": found.host, "source": found.file.path, "path": str(found.path), "is_new": found.is_new}
            for found in fetched
        ]
        lines = (Text(to_safe_line(line, MAX_LINE_LENGTH)) for line in _describe_files(fetched, folder))
        run.show(Group(*lines), build_json_report("fetched-files", project=project, files=files))
    if any(found.is_new for found in fetched):
        progress("", "they may have secrets: keep them out of git")
    command = to_safe_line(shlex.join(("overweave", "up", *words, "--dry-run")), MAX_LINE_LENGTH)
    progress("", f"next: `{command}` compares the containers with your files")


def _describe_files(fetched: Sequence[Fetched], folder: Path) -> Iterator[str]:
    for host, file, path, is_new in fetched:
        name, source = os.path.relpath(path), f"{file.path} on {host}"
        if BESIDE_SUFFIX in path.name and (file.is_main or os.path.lexists(folder / file.name)):
            yield f"{name}: fetched from {source}; yours differs, and stays"
        else:
            yield f"{name}: fetched from {source}" if is_new else f"{name}: the same as {source}"
        if is_new and file.is_exposed:
            yield f"warning: a container can write to {file.path}, so read {name} before you use it"
