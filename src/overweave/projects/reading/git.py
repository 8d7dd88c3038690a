"""Asks git about the user's checkout."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from collections.abc import Collection

from overweave.core.printable import to_safe_line

COMMIT = re.compile(r"[0-9a-f]{7,64}")
DIRTY_SUFFIX = "-dirty"


def _ask_git(*words: str, given: str = "") -> str | None:
    """Return git's answer; None if it fails, or is not installed."""
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        ran = subprocess.run(
            ("git", *words), input=os.fsencode(given), capture_output=True, timeout=30, check=True
        )
        return os.fsdecode(ran.stdout).removesuffix("\n")
    return None


def read_head(path: str) -> str:
    """Return the commit that the `.git` at a path has checked out; "" if git can't tell."""
    return _ask_git(f"--git-dir={path}", "rev-parse", "--verify", "HEAD") or ""


def describe_commit(folder: str) -> str:
    """Return the commit of a git checkout, with "-dirty" if it has changes; "" for any other folder."""
    described = _ask_git("-C", folder, "describe", "--always", "--dirty", "--exclude=*", "--abbrev=10")
    return to_safe_line(described or "", 40)


def read_commit_time(folder: str, commit: str = "HEAD") -> int:
    """Return when a commit was made, in seconds since the epoch; 0 if git can't tell."""
    said = _ask_git("-C", folder, "show", "--no-patch", "--no-show-signature", "--format=%ct", commit, "--")
    return int(said) if said and said.isdecimal() else 0


def contains_commit(folder: str, commit: str) -> bool | None:
    """Return whether a checkout is at a commit, or descends from it. A shallow clone may be unable to tell,
    and then the answer is None."""
    if not COMMIT.fullmatch(commit):
        return False
    if _ask_git("-C", folder, "merge-base", "--is-ancestor", commit, "HEAD") is not None:
        return True
    if _ask_git("-C", folder, "rev-parse", "--is-shallow-repository") != "true":
        return False
    # It lacks the parents of its commit, and still has their names.
    header = (_ask_git("-C", folder, "cat-file", "commit", "HEAD") or "").partition("\n\n")[0]
    return f"\nparent {commit}" in header or None


def is_rewritten(folder: str, commit: str) -> bool:
    """Return whether a checkout has a commit that no branch has any more, and is not at one of its ancestors.
    That is what an amend, a rebase and a squash leave."""
    if not COMMIT.fullmatch(commit):
        return False
    is_behind = _ask_git("-C", folder, "merge-base", "--is-ancestor", "HEAD", commit) is not None
    return (
        not is_behind and _ask_git("-C", folder, "for-each-ref", f"--contains={commit}", "refs/heads") == ""
    )


def read_clone_stamp(folder: str) -> str:
    """Return a text that differs between two clones which were made at one path; "" if git can't tell."""
    if (path := _ask_git("-C", folder, "rev-parse", "--git-path", "description")) is not None:
        with contextlib.suppress(OSError):
            # git writes this file once, and never reads it.
            return str(os.stat(os.path.join(folder, path)).st_mtime_ns)
    return ""


def read_index(folder: str) -> dict[str, bool] | None:
    """Return the tracked files of the whole repository by their paths from a folder, each with whether a
    sparse checkout leaves it out. None if git can't tell."""
    said = _ask_git("-C", folder, "ls-files", "-z", "-t", "--recurse-submodules", ":/")
    return None if said is None else {line[2:]: line[0] == "S" for line in said.split("\0") if line}


def list_committed(folder: str, commit: str) -> set[str]:
    """Return the files that a commit has, by their paths from a folder; none if git can't tell."""
    if not COMMIT.fullmatch(commit):
        return set()
    top = _ask_git("-C", folder, "rev-parse", "--show-cdup") or "."
    return {*(_ask_git("-C", folder, "ls-tree", "-rz", "--name-only", commit, top) or "").split("\0")} - {""}


def select_ignored(folder: str, paths: Collection[str]) -> set[str]:
    """Return those of the paths from a folder that git ignores."""
    said = _ask_git("-C", folder, "check-ignore", "-z", "--stdin", given="\0".join(paths)) if paths else ""
    return {*(said or "").split("\0")} - {""}
