"""Real git checkouts of a project, from which several people deploy."""

from __future__ import annotations

import os
import shutil
import subprocess
from itertools import count

GIT = shutil.which("git")
_SECONDS = count(1_800_000_000, 60)


def offer_git(folder, monkeypatch):
    """Put git on the PATH, which the hosts' fixture has emptied."""
    folder.mkdir()
    (folder / "git").symlink_to(GIT)
    monkeypatch.setenv("PATH", str(folder))


def run_git(folder, *words):
    """Run git, a minute after its last run."""
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    variables = os.environ | {"GIT_COMMITTER_DATE": f"{next(_SECONDS)} +0000"}
    subprocess.run((GIT, *identity, "-C", folder, *words), check=True, capture_output=True, env=variables)


def commit_files(folder, files=None, *options):
    """Write some files, delete those that are None, and commit all that is not ignored."""
    for name, text in (files or {}).items():
        (path := folder / name).parent.mkdir(parents=True, exist_ok=True)
        path.unlink() if text is None else path.write_text(text)
    if not (folder / ".git").exists():
        run_git(folder, "init")
    run_git(folder, "add", "--all")
    run_git(folder, "commit", "--allow-empty", "-m", "change", *options)


def clone_project(origin, parent, *options):
    """Return a new clone with the project's name in a folder, in place of any that is there."""
    shutil.rmtree(parent, ignore_errors=True)
    run_git(origin.parent, "clone", *options, f"file://{origin}", str(parent / origin.name))
    return parent / origin.name
