"""Tells a file that the user has deleted from one that their checkout merely lacks.

This is the one rule for Compose files, env files and mounted files. Paths are relative to the project.
"""

from __future__ import annotations

import hashlib
import os
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import PurePosixPath
from typing import NamedTuple

from . import git


class Provenance(NamedTuple):
    """The `Clone.key` of the checkout that has shipped a file, and whether git tracked it there. Earlier
    builds have recorded neither."""

    clone: str = ""
    is_tracked: bool | None = None


@dataclass(frozen=True)
class Clone:
    """The user's checkout of a project. It asks git only what is needed, and each thing once."""

    folder: str

    @cached_property
    def key(self) -> str:
        """A digest of the machine, the user and the folder. A new clone in the same folder has another."""
        place = f"{os.geteuid()}@{socket.gethostname()}:{os.path.realpath(self.folder)}"
        return hashlib.sha256(os.fsencode(place + git.read_clone_stamp(self.folder))).hexdigest()[:8]

    @cached_property
    def _index(self) -> Mapping[str, bool] | None:
        return git.read_index(self.folder)

    def trace_file(self, path: str) -> Provenance:
        """Return what to record of a file that this checkout ships."""
        return Provenance(self.key, path in (self._index or ()))

    def select_deleted(self, missing: Mapping[str, Provenance], commit: str) -> set[str]:
        """Return those of the missing files that were deleted. ``commit`` is that of the running release.

        A file was deleted if this checkout has shipped it, or if git tracked it, and this checkout is not
        behind that commit. All others are only lacking, and so is one that git has ceased to track.
        """
        own = {path for path, found in missing.items() if found.clone == self.key}
        tracked = self._select_tracked(missing, commit.removesuffix(git.DIRTY_SUFFIX))
        # A pull after `git rm --cached` takes a secret out of the checkout, and not out of production.
        spared = {*filter(self._is_left_out, tracked), *git.select_ignored(self.folder, tracked)}
        if tracked - own and git.contains_commit(self.folder, commit.removesuffix(git.DIRTY_SUFFIX)) is False:
            return own - spared
        return (own | tracked) - spared

    def _select_tracked(self, missing: Mapping[str, Provenance], commit: str) -> set[str]:
        """Return the files that git has tracked in the running release; none if git can't tell here."""
        possible = {path: found for path, found in missing.items() if found.is_tracked is not False}
        if not possible or self._index is None:
            return set()
        is_recorded = all(found.is_tracked for found in possible.values())
        committed = set() if is_recorded else git.list_committed(self.folder, commit)
        return {path for path, found in possible.items() if found.is_tracked or path in committed}

    def _is_left_out(self, path: str) -> bool:
        """Return whether a sparse checkout leaves a file out, or it is in a submodule that is not there."""
        index = self._index or {}
        return index.get(path, False) or any(str(parent) in index for parent in PurePosixPath(path).parents)
