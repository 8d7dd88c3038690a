"""Gives a one-off container the user's files, and leaves those of the project's folder as they are.

Compose runs in a folder of its own. The container mounts the project's real paths, so that it works on the
real data. Where these differ from the user's files, a read-only *patch* from that folder is mounted on top.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import shutil
import stat
from typing import TYPE_CHECKING, NamedTuple, TypedDict

from overweave.agent.linux.files import READ_NO_LINK
from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import STATE_FOLDER
from overweave.agent.model.shipping import (
    CHANGES,
    CONTROL,
    FOLDER,
    LACKING,
    LINK,
    READ_ONLY,
    FileRow,
    WantedFile,
    decode_wanted_files,
    has_content,
    is_litter,
    list_scopes,
)
from overweave.agent.project.base.host_project import HostProject

from .file_actions import choose_actions, enter_parent
from .mount_labels import confines_containers, label_project_path, share_tree
from .origins import walk_paths
from .scratch import receive_scratch_files

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

PATCH_FILE = "patches.yaml"


class StagedMount(TypedDict):
    """A service's mount of the user's files. ``path`` is the real one on the host."""

    path: str
    target: str
    is_writable: bool


class Staging(TypedDict):
    """The files of a host on which a one-off container runs, all with their real paths.

    - ``missing``: as in `NamedPaths`.
    - ``top``: the new folder below which they are put meanwhile.
    - ``files``: Compose's, in their order.
    - ``attached``: the paths of the service's secrets and configs.
    - ``targets``: those of all its mounts.
    - ``volumes``: Docker's name for each key of `volumes:` that it mounts.
    - ``data``: the keys of the data that only this container may be using.
    """

    rows: Mapping[str, FileRow]
    scopes: dict[str, str]
    missing: dict[str, str]
    top: str
    folder: str
    files: list[str]
    mounts: list[StagedMount]
    attached: list[str]
    targets: list[str]
    volumes: dict[str, str]
    data: list[str]


class Patch(NamedTuple):
    """The user's version of a ``path``, which the container sees at ``target``."""

    path: str
    target: str
    mount: StagedMount


class Staged(NamedTuple):
    """Compose reads the files in the ``folder``, with the ``variables``. The ``notes`` say how the
    ``patches`` fall short of the real paths."""

    folder: str
    variables: dict[str, str]
    patches: Sequence[Patch]
    notes: Sequence[str]


def locate_staging(project: str, suffix: str) -> str:
    return f"{STATE_FOLDER}/{project}.run.{suffix}"


def remove_stagings(project: HostProject) -> None:
    """Remove the files that a power cut has left of one-off containers."""
    for folder in glob.glob(f"{glob.escape(locate_staging(project.name, ''))}*"):
        shutil.rmtree(folder, ignore_errors=True)


@contextlib.contextmanager
def stage_files(project: HostProject, staging: Staging, service: str, image: str) -> Iterator[Staged]:
    """Fetch the files from the tool, and keep them until the block ends."""
    files, scopes = decode_wanted_files(staging["rows"]), staging["scopes"]
    patches = list(_list_patches(project, staging, files))
    control = [path for path, kind in scopes.items() if kind == CONTROL]
    tops = {*control, *staging["attached"], *(patch.path for patch in patches)}
    tops.update(path for path, file in files.items() if file.signature.startswith(LINK))
    top = staging["top"]
    rows = {top + path: row for path, row in staging["rows"].items() if list_scopes(path, tops)}
    kinds = {top + path: CONTROL if path in control else READ_ONLY for path in tops}
    with receive_scratch_files(rows, kinds, top):
        lacking = [path for path, why in staging["missing"].items() if why == LACKING]
        for path in sorted(path for path in lacking if list_scopes(path, tops)):
            _copy_from_mount(list_scopes(path, scopes)[0], path, top + path)
        for patch in patches:
            _make_mount_points(top + patch.path, patch.target, staging, files)
        if confines_containers(project):
            for path in (*staging["attached"], *(patch.path for patch in patches)):
                share_tree(top + path)
            for mount in staging["mounts"]:
                label_project_path(project, mount["path"], creates=mount["is_writable"])
        with open(f"{top}/{PATCH_FILE}", "w", encoding="utf-8") as file:
            file.write(_render_override(project, staging, service, image, patches, top))
        variables = {"COMPOSE_FILE": ":".join((*staging["files"], f"{top}/{PATCH_FILE}"))}
        notes = [note for patch in patches for note in _explain_patch(project, patch, files)]
        yield Staged(top + staging["folder"], variables, patches, notes)


def _copy_from_mount(scope: str, path: str, target: str) -> None:
    """Copy one of the host's files, links or folders with its permissions, if it is still there."""
    with contextlib.suppress(FileNotFoundError, NotADirectoryError), enter_parent(scope, path) as name:
        info = os.lstat(name)
        if stat.S_ISDIR(info.st_mode):
            os.makedirs(target, exist_ok=True)
        elif stat.S_ISLNK(info.st_mode):
            os.symlink(os.readlink(name), target)
        elif stat.S_ISREG(info.st_mode):
            with open(os.open(name, READ_NO_LINK), "rb") as source, open(target, "xb") as copy:
                shutil.copyfileobj(source, copy)
        os.lchown(target, info.st_uid, info.st_gid)
        if not stat.S_ISLNK(info.st_mode):
            os.chmod(target, info.st_mode & 0o1777)


def _list_patches(project: HostProject, staging: Staging, files: Mapping[str, WantedFile]) -> Iterator[Patch]:
    """Yield the smallest files and folders that have all differences, and for which a mount point exists."""
    scopes, writable = staging["scopes"], project.record["writable"]
    actions = choose_actions(
        project.manifest, files, scopes, writable, digests=project.digests, missing=staging["missing"]
    )
    changed = [path for path, action in actions.items() if action in CHANGES]
    for mount in staging["mounts"]:
        top = mount["path"]
        own = (path for path in changed if is_within(path, top))
        # Our own Compose files may lie in a mounted folder, and are no reason to replace all of it.
        wanted = (path for path in own if path == top or scopes.get(path) != CONTROL or os.path.isfile(path))
        paths = {_widen_to_mount_point(path, top, files) for path in wanted}
        for path in sorted(path for path in paths if list_scopes(path, paths) == [path]):
            target = mount["target"].rstrip("/") + path[len(top) :]
            inner = (other for other in staging["targets"] if is_within(target, other.rstrip("/")))
            if max(inner, key=len, default=mount["target"]) == mount["target"]:
                yield Patch(path, target, mount)


def _widen_to_mount_point(path: str, top: str, files: Mapping[str, WantedFile]) -> str:
    """Return the path, or the nearest folder around it, that the host and the user both have. Docker would
    make a missing mount point in the real folder, where the running containers would see it."""
    while path != top:
        signature = files[path].signature if path in files else ""
        is_file = has_content(signature) and os.path.isfile(path)
        if not os.path.islink(path) and (is_file or (signature == FOLDER and os.path.isdir(path))):
            break
        path = os.path.dirname(path)
    return path


def _make_mount_points(folder: str, target: str, staging: Staging, files: Mapping[str, WantedFile]) -> None:
    """Make the points for the service's mounts within a patch. Docker can't, as that is read-only."""
    sources = {mount["target"]: mount["path"] for mount in staging["mounts"]}
    for inner in (inner for inner in staging["targets"] if inner.startswith(f"{target}/")):
        point, source = folder + inner[len(target) :], sources.get(inner, "")
        if (
            os.path.lexists(point)
            or os.path.realpath(point) != os.path.realpath(folder) + inner[len(target) :]
        ):
            continue
        if os.path.isfile(source) or (source in files and has_content(files[source].signature)):
            os.makedirs(os.path.dirname(point), exist_ok=True)
            os.close(os.open(point, os.O_CREAT | os.O_WRONLY, 0o644))
        else:
            os.makedirs(point)


def _explain_patch(project: HostProject, patch: Patch, files: Collection[str]) -> Iterator[str]:
    """Yield how a patch falls short of the real path."""
    if patch.mount["is_writable"]:
        yield f"{patch.target} has your files, and is read-only: the release keeps its own"
    written = (
        path
        for path in walk_paths(patch.path)
        if path not in files and path not in project.manifest and not is_litter(path[len(patch.path) :])
    )
    if hidden := next(filter(os.path.isfile, written), ""):
        example = patch.target + hidden[len(patch.path) :]
        yield f"warning: {patch.target} lacks what was written on this host, such as {example}"


def _render_override(
    project: HostProject, staging: Staging, service: str, image: str, patches: Sequence[Patch], top: str
) -> str:
    mounts = [
        {
            "type": "bind",
            "source": top + patch.path,
            "target": patch.target,
            "read_only": True,
        }
        for patch in patches
    ]
    settings = {"image": image, "pull_policy": "never", **({"volumes": mounts} if mounts else {})}
    lines = ["services:", f"  {json.dumps(service)}: {json.dumps(settings, ensure_ascii=False)}"]
    # Compose offers to recreate a volume whose settings have changed, and would read the answer from the
    # command's input.
    present = {
        key: name for key, name in staging["volumes"].items() if project.engine.get(f"/volumes/{name}")
    }
    lines += ["volumes:"] if present else []
    for key, name in present.items():
        lines.append(f"  {json.dumps(key)}: !override {json.dumps({'name': name, 'external': True})}")
    return "".join(f"{line}\n" for line in lines).replace("$", "$$")
