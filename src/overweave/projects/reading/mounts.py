"""Reads what a project's services mount: the files that are shipped, and the places that may have data."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from overweave.agent.model.data_keys import (
    make_path_key,
    make_volume_key,
)
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.shipping import (
    ABSENT,
    DATABASE,
    READ_ONLY,
    WRITABLE,
)
from overweave.core.grouping import group_by_key
from overweave.core.wording import join_first_items
from overweave.inventory.compose.normalize import is_true
from overweave.inventory.compose.storage import (
    find_device,
    find_outermost,
    find_storage,
    get_volume_name,
    is_config_file,
    read_named_volume,
)
from overweave.remote.facts.docker.engine import DATA_FOLDERS

from .local_data import LocalData
from .local_files import (
    FileScanner,
    Tree,
    relate_path,
)
from .model import RENAMED, Mount, Storage


def list_mounts(model: Mapping[str, Any]) -> list[tuple[str, dict[str, Any]]]:
    """Return each mount of the active services, with the name of its service."""
    return [
        (str(name), mount)
        for name, body in model["services"].items()
        for mount in (body.get("volumes") or {}).values()
    ]


def resolve_inner_links(model: Mapping[str, Any], folder: Path) -> None:
    """Let a mount that leads through a link in another mounted folder name the real path, since that
    folder arrives with the link."""
    mounts = [mount for _, mount in list_mounts(model) if isinstance(mount["source"], Path)]
    tops = {mount["source"] for mount in mounts}
    for mount in mounts:
        parts = (mount["source"], *mount["source"].parents)
        if any(part.is_symlink() and not tops.isdisjoint(part.parents) for part in parts):
            real = os.path.relpath(os.path.realpath(mount["source"]), os.path.realpath(folder))
            mount.update(source=Path(os.path.normpath(folder / real)), is_resolved=True)


def is_data_folder(target: str) -> bool:
    """Return whether databases keep their files at such a path of a container."""
    return any(is_within(target, folder.rstrip("/")) for folder in DATA_FOLDERS)


class MountReader:
    """Scans the mounted paths when it is made. ``notes`` tell of those that are not shipped."""

    def __init__(self, model: Mapping[str, Any], folder: Path, scanner: FileScanner) -> None:
        self._model, self._folder, self._scanner = model, folder, scanner
        self.notes: list[str] = []
        self._trees = self._scan_mounted_paths()

    def hash_files(self) -> None:
        """Give the files their signatures. Call it after all scans, which refuse too large a project."""
        self._trees = {
            path: (scope, self._scanner.hash_tree(tree)) for path, (scope, tree) in self._trees.items()
        }

    def is_shipped(self, path: Path | str) -> bool:
        return isinstance(path, Path) and bool(self._trees[path][1])

    def read_mount(self, mount: dict[str, Any]) -> Mount:
        source, kind = mount["source"], mount.get("type")
        volume = read_named_volume(self._model, mount)
        if device := find_device(self._model, mount):
            scope, tree = self._trees[device] if isinstance(device, Path) else ("", {})
            return Mount(mount, self._make_path_key(device), scope, tree, volume=volume)
        if kind == "bind":
            written = {key: value for key, value in mount.items() if key != "is_resolved"}
            scope, tree = self._trees.get(source, ("", {}))
            return Mount(written, self._make_path_key(source), scope, tree, "is_resolved" in mount)
        return Mount(
            mount,
            make_volume_key(get_volume_name(self._model, source)) if kind == "volume" and source else "",
            "",
            {},
            volume=volume,
        )

    def find_storage(self) -> dict[str, Storage]:
        """Return the volumes and the outermost folders in which a host may have data."""
        uses = [
            (*found, name, "" if is_true(mount["read_only"]) else str(mount.get("target")))
            for name, mount in list_mounts(self._model)
            if (found := find_storage(self._model, mount))
            and (found[0] == "volume" or isinstance(found[1], Path) or not is_true(mount["read_only"]))
        ]
        paths = {str(source): source for kind, source, _, _ in uses if kind == "path"}
        users = group_by_key(
            (
                self._make_path_key(paths[find_outermost(str(source), paths)])
                if kind == "path"
                else make_volume_key(str(source)),
                (name, target, kind == "path" and is_config_file(source)),
            )
            for kind, source, name, target in uses
        )
        return {
            key: Storage(
                tuple(sorted({name for name, _, _ in found})),
                tuple(sorted((name, target) for name, target, is_seed in found if target and not is_seed)),
                tuple(sorted((name, target) for name, target, is_seed in found if target and is_seed)),
            )
            for key, found in users.items()
        }

    def _scan_mounted_paths(self) -> dict[Path, tuple[str, Tree]]:
        """Return the scope and the files of each relative path that is mounted."""
        sources = ((find_device(self._model, m) or m["source"], m) for _, m in list_mounts(self._model))
        mounts = group_by_key((path, mount) for path, mount in sources if isinstance(path, Path))
        trees: dict[Path, tuple[str, Tree]] = {}
        # Inner paths come first, so that an outer one skips what they skip.
        for path in sorted(mounts, reverse=True):
            targets = [str(mount.get("target")) for mount in mounts[path] if not is_true(mount["read_only"])]
            if not path.exists():
                trees[path] = ABSENT, {}
                if path.suffix or not targets:
                    self.notes.append(
                        f"{path} is mounted and missing: a host that lacks it makes an empty folder"
                    )
            elif targets:
                trees[path] = self._scan_writable_path(path, targets)
            else:
                trees[path] = READ_ONLY, self._scanner.scan_tree(path)
        return trees

    def _scan_writable_path(self, top: Path, targets: Sequence[str]) -> tuple[str, Tree]:
        """Return the scope and the files of a path, without the data of this machine's containers."""
        is_database = top.is_dir() and any(map(is_data_folder, targets))
        data = LocalData(top, self._folder, is_database=is_database)
        tree = {} if data.take(str(top)) else self._scanner.scan_tree(top, data.take)
        tree = data.drop_from(tree)
        skipped = data.paths if tree else [top]
        self._scanner.skipped.update(skipped)
        if skipped:
            names = join_first_items(sorted(map(str, skipped)), 3)
            self.notes.append(f"not copied, as the data of a container on this machine: {names}")
        return ABSENT if not tree else DATABASE if is_database else WRITABLE, tree

    def _make_path_key(self, source: Path | str) -> str:
        path = relate_path(source, self._folder)
        return make_path_key(RENAMED.get(path, path))
