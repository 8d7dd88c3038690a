"""Asks git about the user's checkout."""

from __future__ import annotations

import contextlib
import re
import subprocess

from overweave.core.printable import to_safe_line

COMMIT = re.compile(r"[0-9a-f]{7,64}")


def _ask_git(*words: str) -> str | None:
    """Return git's answer; None if it fails, or is not installed."""
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        return subprocess.run(
            ("git", *words), capture_output=True, text=True, errors="replace", timeout=30, check=True
        ).stdout.strip()
    return None


def read_head(path: str) -> str:
    """Return the commit that the `.git` at a path has checked out; "" if git can't tell."""
    return _ask_git(f"--git-dir={path}", "rev-parse", "--verify", "HEAD") or ""


def describe_commit(folder: str) -> str:
    """Return the commit of a git checkout, with "-dirty" if it has changes; "" for any other folder."""
    described = _ask_git("-C", folder, "describe", "--always", "--dirty", "--exclude=*", "--abbrev=10")
    return to_safe_line(described or "", 40)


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
