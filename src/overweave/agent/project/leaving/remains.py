"""Tells Overweave's files of a project from its data, and from what others have put beside them."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.model.data_keys import PATH, parse_key
from overweave.agent.model.mount_paths import is_anonymous, is_within
from overweave.agent.model.placement import ROOT
from overweave.agent.model.shipping import COMPOSE_FILES, CONTROL, FOLDER, list_scopes
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label
from overweave.agent.project.data.places import locate_data
from overweave.agent.project.files.file_actions import examine_file
from overweave.agent.project.files.origins import has_own_data, walk_paths
from overweave.agent.project.images.identity import inspect_image

from .handover import Handover, list_handovers, locate_top

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Iterator, Sequence

MAX_STRANGERS = 20


class Remains(TypedDict):
    """What a host has of a project, beside its containers.

    - ``top``: the real path of its folder below `ROOT`.
    - ``has_files``: it has shipped files or releases.
    - ``handovers``: the folders with data below `ROOT`.
    - ``strangers``: the first other paths there that are not Overweave's to remove.
    - ``outsiders``: the IDs of the project's containers that Compose has started in another folder.
    - ``anonymous``: by key, the name that the record has for each anonymous volume.
    - ``kept_images``: by service, the name in its files, and the ID of the image that it runs instead.
    """

    top: str
    has_files: bool
    handovers: list[Handover]
    strangers: list[str]
    outsiders: list[str]
    anonymous: dict[str, str]
    kept_images: dict[str, list[str]]


def survey_remains(project: HostProject, keys: Sequence[str], copies: Sequence[str], folder: str) -> Remains:
    """Return what the host has of a project. ``keys`` are those of its valid data, which is to go into
    ``folder``, if there is one. ``copies`` are the paths of the outdated ones."""
    record, top = project.record, locate_top(project)
    handovers = list_handovers(project, list_data_folders(project, keys), folder)
    own = list_own_files(project)
    explained = {*own, *copies, *(handover["source"] for handover in handovers)}
    entries = project.engine.get("/containers/json?all=1")
    images = {name: inspect_image(project, tag).id for name, (_, tag) in record["kept_images"].items()}
    return Remains(
        top=top,
        has_files=bool(own) or os.path.isdir(project.releases_folder),
        handovers=handovers,
        strangers=sorted(find_strangers(top, explained))[:MAX_STRANGERS] if record["host"] else [],
        outsiders=[
            entry["Id"]
            for entry in entries
            if get_label(entry, "project") == project.name
            and not is_within(get_label(entry, "project.working_dir"), f"{ROOT}/{project.name}")
        ],
        anonymous={
            key: details["volume"]
            for key, details in record["details"].items()
            if is_anonymous(key) and details.get("volume")
        },
        kept_images={name: [record["kept_images"][name][0], key] for name, key in images.items() if key},
    )


def list_data_folders(project: HostProject, keys: Collection[str]) -> dict[str, str]:
    """Return, by key, the mounted paths below `ROOT` in which a container has written: the outermost."""
    paths = {key: locate_data(project, key).path for key in keys if parse_key(key).kind == PATH}
    writable = {os.path.realpath(path) for path in project.record["writable"]}
    written = {
        key: path
        for key, path in paths.items()
        if is_within(path, locate_top(project)) and list_scopes(path, writable) and _is_written(project, path)
    }
    by_path = {path: key for key, path in written.items()}
    return {key: path for path, key in by_path.items() if list_scopes(path, by_path) == [path]}


def _is_written(project: HostProject, top: str) -> bool:
    """Return whether a path has anything that was not shipped. For `up`, a link or a cache is no data."""
    shipped = spell_as_shipped(project, top)
    unknown = (path for path in walk_paths(shipped) if path not in project.manifest)
    return any(map(_is_entry, unknown)) or has_own_data(shipped, project.manifest)


def _is_entry(path: str) -> bool:
    """Return whether something other than a folder is at a path."""
    return os.path.islink(path) or (os.path.exists(path) and not os.path.isdir(path))


def spell_as_shipped(project: HostProject, path: str) -> str:
    """Return a real path in the project's folder as the manifest has it: `ROOT` may lead through a link."""
    return f"{ROOT}/{project.name}{path[len(locate_top(project)) :]}"


def list_own_files(project: HostProject) -> list[str]:
    """Return the real paths of the files below `ROOT` that are as they were shipped. Those beside data are a
    part of it, except for the ones that were written for Compose. Those that others mount are left out."""
    top, shipped_top = locate_top(project), f"{ROOT}/{project.name}"
    kept = {*list_data_folders(project, project.record["data"]).values(), *_list_mounted_by_others(project)}
    generated = {f"{project.record['folder']}/{name}" for name in COMPOSE_FILES}
    own = []
    for path, entry in project.manifest.items():
        real = top + path[len(shipped_top) :]
        if entry.signature == FOLDER or not is_within(path, shipped_top):
            continue
        is_kept = list_scopes(real, kept) and path not in generated
        if not is_kept and examine_file(shipped_top, path, entry, CONTROL).signature == entry.signature:
            own.append(real)
    return own


def _list_mounted_by_others(project: HostProject) -> Iterator[str]:
    """Yield the paths in the project's folder that other containers mount."""
    for entry in project.engine.get("/containers/json?all=1"):
        if get_label(entry, "project") != project.name:
            sources = (os.path.realpath(mount["Source"] or "/") for mount in entry["Mounts"] or ())
            yield from (source for source in sources if is_within(source, locate_top(project)))


def find_strangers(top: str, explained: Container[str]) -> Iterator[str]:
    """Yield the files below a folder that are not ``explained``, nor in a folder that is."""
    if top in explained:
        return
    for folder, folders, files in os.walk(top):
        paths = [f"{folder}/{name}" for name in (*folders, *files)]
        yield from (path for path in paths if path not in explained and _is_entry(path))
        folders[:] = [name for name in folders if f"{folder}/{name}" not in explained]
