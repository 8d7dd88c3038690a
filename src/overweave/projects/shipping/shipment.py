"""The files that go to one host, by their paths there."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import SCRATCH_FOLDER
from overweave.agent.model.shipping import (
    CONTROL,
    LINK,
    READ_ONLY,
    NamedPaths,
    WantedFile,
    list_scopes,
    list_writable,
)
from overweave.projects.reading.local_files import LocalFile, Tree, select_below
from overweave.projects.reading.model import (
    RENAMED,
)

MAX_LINKS = 40


@dataclass(repr=False)
class Shipment:
    """Files by their path on a host. ``users`` has the services that mount each of the ``scopes``, and
    ``sources`` its path in the project. ``named`` has the paths that the user wants replaced and deleted,
    and ``services`` those that Compose finds in the files. Only other hosts' services mount the ``vacated``
    paths, and those hold no data here."""

    folder: str
    files: Tree = field(default_factory=dict)
    scopes: dict[str, str] = field(default_factory=dict)
    users: dict[str, list[str]] = field(default_factory=dict)
    sources: dict[str, str] = field(default_factory=dict)
    named: NamedPaths = field(default_factory=NamedPaths)
    services: list[str] = field(default_factory=list)
    vacated: list[str] = field(default_factory=list)

    @property
    def wanted_files(self) -> dict[str, WantedFile]:
        """The description of the files in a request."""
        return {
            path: WantedFile(f.signature, f.mode, f.owner, f.group, f.chosen, f.checkout, *f.provenance)
            for path, f in self.files.items()
        }

    @property
    def control_paths(self) -> list[str]:
        return [path for path, kind in self.scopes.items() if kind == CONTROL]

    def locate(self, path: str) -> str:
        return os.path.normpath(os.path.join(self.folder, path))

    def follow_links(self, path: str) -> str:
        """Return where a path of the host leads, through the links among the files."""
        followed = ""
        for part in path.split("/")[1:]:
            followed = f"{followed}/{part}"
            for _ in range(MAX_LINKS):
                if not (file := self.files.get(followed)) or not file.signature.startswith(LINK):
                    break
                followed = os.path.normpath(
                    os.path.join(os.path.dirname(followed), file.signature[len(LINK) :])
                )
        return followed

    def add_tree(self, top: str, source: str, tree: Tree, scope: str, service: str) -> None:
        if scope == READ_ONLY and not list_scopes(top, list_writable(self.scopes)):
            tree = {name: file.drop_umask() for name, file in tree.items()}
        self.files |= {top if name == "." else f"{top}/{name}": file for name, file in tree.items()}
        self.scopes[top], self.sources[top] = scope, source
        self.users.setdefault(top, []).append(service)

    def locate_named(self, paths: Iterable[str]) -> list[str]:
        """Return the host's paths of all that is mounted at or below these paths of the project."""
        found = []
        for path in paths:
            for top, source in self.sources.items():
                if contains_path(path, source):
                    found.append(top)
                elif contains_path(source, path):
                    found.append(f"{top}/{os.path.relpath(path, source)}")
        return found

    def add_missing_files(self, missing: Mapping[str, str]) -> None:
        """Tell the host why some mounted files are missing, given by their paths in the project."""
        located = {
            top if name == "." else f"{top}/{name}": why
            for top, source in self.sources.items()
            for name, why in select_below(missing, source).items()
        }
        if located := {path: why for path, why in located.items() if path not in self.files}:
            self.named["missing"] = located

    def add_control_file(self, name: str, file: LocalFile) -> None:
        """Add a file for Compose. Only Docker's users can read it, unless a container mounts it, too."""
        path = self.locate(name) if name in RENAMED else self.follow_links(self.locate(name))
        self.files[path] = replace(
            self.files.get(path, LocalFile(b"", "")),
            source=file.source,
            signature=file.signature,
            provenance=file.provenance,
        )
        self.scopes[path] = CONTROL

    def reserve_path(self, path: str) -> None:
        """Make a path of the host one of Compose's, although the shipment has no file for it."""
        if path not in self.files:
            self.scopes[path] = CONTROL

    def move_to_scratch(self, top: str = SCRATCH_FOLDER) -> Shipment:
        """Return Compose's files at a temporary place."""
        links = (path for path, file in self.files.items() if file.signature.startswith(LINK))
        paths = [*self.control_paths, *links]
        files = {top + path: self.files[path] for path in paths if path in self.files}
        return Shipment(top + self.folder, files, dict.fromkeys(files, CONTROL))


def contains_path(outer: str, inner: str) -> bool:
    """Return whether a path in a project is another one, or lies above it."""
    return is_within(inner, outer) or (outer == "." and not is_within(inner, ".."))
