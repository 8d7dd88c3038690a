"""A host's own control group in every hierarchy.

The host's containers are below it, and it shows for certain which processes belong to the host, even after a
killed `up` that recorded nothing.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

from .waiting import wait_for

CGROUP_ROOT = Path("/sys/fs/cgroup")


def is_unified_hierarchy() -> bool:
    """Whether this machine has control groups of version 2 alone."""
    return (CGROUP_ROOT / "cgroup.controllers").exists()


def list_lab_cgroups(lab: str) -> tuple[str, ...]:
    """Return the folders of a lab's control groups, one in each hierarchy.

    In version 1 they are below the caller's own groups, so that its limits hold for the lab too. In version 2
    they are at the top, because a group that has processes can't give controllers to its children.
    """
    if is_unified_hierarchy():
        return (str(CGROUP_ROOT / f"overweave-{lab}"),)
    caller_groups = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        caller_groups[controllers] = path
    folders = []
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, mount_point, kind, options, *_ = line.split()
        if not mount_point.startswith(str(CGROUP_ROOT)) or kind not in ("cgroup", "cgroup2"):
            continue
        if kind == "cgroup":
            path = next(
                (
                    caller_groups[c]
                    for c in caller_groups
                    if c and set(c.split(",")) <= set(options.split(","))
                ),
                "/",
            )
        else:
            path = caller_groups.get("", "/")
        folders.append(str(Path(mount_point + path) / f"overweave-{lab}"))
    return tuple(folders)


def make_group(folder: Path) -> None:
    """Make a control group with all controllers that its parent can give it."""
    for path in (folder.parent, folder):
        path.mkdir(exist_ok=True)
        for name in ("cpuset.cpus", "cpuset.mems"):
            # Version 1 accepts no process in a cpuset without processors.
            if (path / name).exists() and not (path / name).read_text().strip():
                (path / name).write_text((path.parent / name).read_text())
    controllers = folder.parent / "cgroup.controllers"
    if controllers.exists():
        for controller in controllers.read_text().split():
            (folder.parent / "cgroup.subtree_control").write_text(f"+{controller}")


def thaw_groups(folders: Iterable[Path]) -> None:
    """Unfreeze these control groups and those below them, so that paused containers can be killed: in cgroup
    v1 a frozen process does not die."""
    for file in _find_control_files(folders, "freezer.state"):
        with suppress(OSError):
            file.write_text("THAWED")


def _find_control_files(folders: Iterable[Path], name: str) -> list[Path]:
    """Return the files of this name in the groups and below them.

    Each may be gone when it is opened: a group can go away with its last process.
    """
    return [Path(path, name) for folder in folders for path, _, files in os.walk(folder) if name in files]


def list_processes(folders: Iterable[Path]) -> set[int]:
    """Return the ids of all visible processes in these control groups and the groups below them."""
    ids: set[int] = set()
    for file in _find_control_files(folders, "cgroup.procs"):
        with suppress(OSError):
            ids.update(map(int, file.read_text().split()))
    # 0 stands for all processes in pid namespaces that are hidden from this one.
    return ids - {0}


def remove_groups(folders: Iterable[Path]) -> None:
    """Remove control groups and the groups below them. Waits for processes that are just ending."""
    for folder in folders:
        wait_for(partial(_try_remove_tree, folder), 30, f"control group {folder} is free")


def _try_remove_tree(top: Path) -> bool:
    """Try once to remove a control group and the groups below it, and return whether it is gone."""
    try:
        for path, _, _ in os.walk(top, topdown=False):
            os.rmdir(path)
    except FileNotFoundError:
        pass
    except OSError:
        return False
    return not top.exists()
