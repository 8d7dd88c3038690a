"""Keeps and tells where each shipped file has come from, by which the tool judges one that it misses."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from overweave.agent.model.mount_paths import is_within, list_parents, locate_mount
from overweave.agent.model.shipping import (
    COMPOSE_FILES,
    UNKNOWN,
    Manifest,
    ShippedFile,
    WantedFile,
    digest_deployer,
    digest_names,
    is_litter,
)
from overweave.agent.project.base.host_project import HostProject

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping


def list_shipped_files(project: HostProject, listings: Mapping[str, str]) -> dict[str, ShippedFile]:
    """Return the manifest's entries at and below some paths of the project, by their paths there.

    ``listings`` has the `digest_names` of the tool's tree at each. Those that are the same here are left out.
    """
    folder, shipped = project.record["folder"], {}
    generated = {f"{folder}/{name}" for name in COMPOSE_FILES}
    for source, digest in listings.items():
        # An adopted project mounts from its former folder, while Compose reads its files in ours.
        tops = os.path.normpath(f"{folder}/{source}"), locate_mount(project.record, source)
        paths = {
            path[len(top) + 1 :] or ".": path
            for top in dict.fromkeys(tops)
            for path in project.manifest
            if is_within(path, top) and path not in generated
        }
        litter = {*filter(is_litter, paths)}
        if digest_names(paths.keys() - litter) != digest:
            for name in paths.keys() - litter - _list_litter_folders(paths, litter):
                shipped[os.path.normpath(f"{source}/{name}")] = _complete_entry(project, paths[name])
    return shipped


def _list_litter_folders(names: Collection[str], litter: Collection[str]) -> set[str]:
    """Return the folders of a tree that an earlier build has shipped only for the litter in them."""
    folders = list_parents(*litter)
    return folders and folders - list_parents(*({*names} - {*litter} - folders))


def _complete_entry(project: HostProject, path: str) -> ShippedFile:
    """Return an entry with what an earlier build has not recorded."""
    entry = project.manifest[path]
    if entry.owner == UNKNOWN:
        with contextlib.suppress(OSError):
            info = os.lstat(path)
            entry = entry._replace(owner=info.st_uid, group=info.st_gid)
    return entry if entry.clone else entry._replace(clone=_digest_last_deployer(project))


def _digest_last_deployer(project: HostProject) -> str:
    return digest_deployer(project.record["deployed"]["who"], project.record["deployed"]["folder"])


def attribute_old_files(project: HostProject) -> None:
    """Let the files of earlier builds be those of the last deployer. Call it before a run records another,
    whose next run would otherwise take them for its own."""
    if old := [path for path, entry in project.manifest.items() if not entry.clone]:
        clone = _digest_last_deployer(project)
        project.manifest.update({path: project.manifest[path]._replace(clone=clone) for path in old})
        project.save_manifest()


def complete_provenance(manifest: Manifest, files: Mapping[str, WantedFile]) -> None:
    """Note what the tool knows of the files that are up to date. A file stays that of the clone which has
    written it, whoever else has a copy."""
    for path, wanted in files.items():
        if wanted.clone and (entry := manifest.get(path)) and entry.matches(wanted):
            if entry.is_tracked is None:
                manifest[path] = entry._replace(clone=wanted.clone, is_tracked=wanted.is_tracked)
            elif wanted.is_tracked and not entry.is_tracked:
                manifest[path] = entry._replace(is_tracked=True)
