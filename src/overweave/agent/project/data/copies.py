"""Lists all copies of a project's data on this host, and removes those that the user gives up."""

from __future__ import annotations

import contextlib
import os
from typing import Any, NamedTuple

from overweave.agent.model.data_keys import (
    parse_key,
)
from overweave.agent.model.mount_paths import is_anonymous, is_host_path, is_within
from overweave.agent.model.placement import LEFT, OWN
from overweave.agent.project.base.frames import Failure
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.state import get_label, get_name, read_records
from overweave.agent.project.files.origins import ASIDE, NOT_DATA

from .contents import inspect_data
from .mount_points import complete_renames, is_mount_point, is_real_folder
from .places import Place, is_shared, list_data_keys, locate_data, locate_unfinished
from .placing import list_place_asides, measure_size
from .room import read_generation
from .seals import compute_fingerprint
from .users import MountIndex, index_mounts

UNREADABLE = "unreadable"
"""In place of a mark: the project's record can't be read, so any place may be its own."""


class Claim(NamedTuple):
    """A place that another project of the host has recorded, with its mark."""

    project: str
    place: Place
    mark: str


def _list_claims(project: HostProject) -> list[Claim]:
    records, damage = read_records()
    others = (HostProject(name, project.engine) for name in records if name != project.name)
    return [Claim(name, Place(""), UNREADABLE) for name in damage] + [
        Claim(other.name, locate_data(other, key), mark)
        for other in others
        for key, mark in other.record["data"].items()
    ]


def _overlaps(place: Place, other: Place) -> bool:
    if not (place.path and other.path):
        return False
    # A monitor that mounts /var/lib has no claim to each volume.
    return is_within(other.path, place.path) or (not place.volume and is_within(place.path, other.path))


def inspect_copies(project: HostProject) -> dict[str, Any]:
    """Return the fields of the tool's `DataState` by key. Unlike `list_copies`, this measures nothing."""
    marks, index = project.record["data"], index_mounts(project)
    return {
        key: inspect_data(project, index, key, checks_seal=marks.get(key) != LEFT)
        for key in list_data_keys(project)
    }


def list_copies(project: HostProject) -> dict[str, Any]:
    """Return the fields of the tool's `DataState` and `Extent` by key."""
    found, claims, index = {}, _list_claims(project), index_mounts(project)
    # A path of the host that no service has used here is none of the project's.
    keys = {key for key in list_data_keys(project) if key in project.record["data"] or not is_host_path(key)}
    keys.update(key for key, details in project.record["details"].items() if details.get("is_awaited"))
    for key in sorted(keys):
        place = locate_data(project, key)
        path, is_local = place.path, bool(place.path) and not is_shared(key, place)
        unfinished = [locate_unfinished(path)] if is_local and is_real_folder(locate_unfinished(path)) else []
        asides = list_place_asides(path) if is_local else []
        needed_by = _find_need(project, index, key, place, claims) if is_local else ""
        idle = [*asides, path] if is_local and not needed_by else asides
        details = project.record["details"].get(key, {})
        extent = {
            "size": measure_size(path) if is_local else None,
            "asides": {aside: measure_size(aside) for aside in asides},
            "unfinished": {folder: measure_size(folder) for folder in unfinished},
            "generation": read_generation(path) if unfinished else 0,
            "needed_by": needed_by,
            "fingerprints": {top: compute_fingerprint(top) for top in idle},
            # Before there was a lineage, a move left only the seal.
            "lineage": [*details.get("lineage", []), *filter(None, details.get("seal", [])[1:])],
            "left_by": sorted({claim.project for claim in claims if _overlaps(place, claim.place)}),
            "is_external": bool(place.volume and path) and not _is_own_volume(project, key, place),
        }
        found[key] = inspect_data(project, index, key), extent
    return found


def _find_need(project: HostProject, index: MountIndex, key: str, place: Place, claims: list[Claim]) -> str:
    """Return what still needs a place, whatever its mark says; "" for nothing."""
    if users := index.list_users(place):
        return get_name(users[0][0])
    if is_within(project.record["folder"], place.path):
        return "the project's Compose files"
    if claimant := _find_claimant(place, claims):
        return claimant
    for other in (other for other, mark in project.record["data"].items() if mark == OWN and other != key):
        path = locate_data(project, other).path
        if path and (is_within(path, place.path) or is_within(place.path, path)):
            parts = parse_key(other)
            return parts.volume or parts.path or f"{parts.service}:{parts.target}"
    return ""


def _find_claimant(place: Place, claims: list[Claim]) -> str:
    for claim in claims:
        if claim.mark == UNREADABLE:
            return f"perhaps the project {claim.project}, whose record can't be read"
        if claim.mark != LEFT and _overlaps(place, claim.place):
            return f"the project {claim.project}"
    return ""


def find_other_user(project: HostProject, place: Place) -> str:
    """Return a container that mounts a place and is not the project's, or another project that needs it."""
    for entry, _ in index_mounts(project).list_users(place):
        if get_label(entry, "project") != project.name:
            return get_name(entry)
    return _find_claimant(place, _list_claims(project))


def remove_copy(project: HostProject, key: str, path: str, fingerprint: str) -> None:
    """Remove an outdated copy, or a path that was set aside from it or left unfinished. ``fingerprint`` is
    the one that it had in the list; "" for what is unfinished."""
    place = locate_data(project, key)
    is_main = path == place.path
    if not is_main and path not in (*list_place_asides(place.path), locate_unfinished(place.path)):
        raise Failure(f"{path} is no copy of {key}")
    claims = _list_claims(project) if is_main else []
    if needed_by := _find_need(
        project, index_mounts(project), key, place if is_main else Place(path), claims
    ):
        raise Failure(f"{path} is needed by {needed_by}")
    if path != locate_unfinished(place.path) and compute_fingerprint(path) != fingerprint:
        raise Failure(f"{path} has changed since it was listed", "", "`overweave data` shows its state")
    if is_mount_point(place.path):
        complete_renames(place.path)
    # The place itself may be a volume's folder, or a disk.
    is_emptied = is_main and os.path.isdir(path)
    for entry in (
        [f"{path}/{name}" for name in os.listdir(path) if name not in NOT_DATA] if is_emptied else [path]
    ):
        if os.path.isdir(entry) and not os.path.islink(entry):
            run_program(f"{entry} can't be removed", "rm", "-rf", "--one-file-system", "--", entry)
        else:
            os.unlink(entry)
    if is_main:
        project.forget_files(path)
    with contextlib.suppress(OSError):
        os.rmdir(f"{place.path}/{ASIDE}")
    if place.volume and project.record["data"].get(key) != OWN:
        _remove_empty_volume(project, key, place)


def _is_own_volume(project: HostProject, key: str, place: Place) -> bool:
    volume = project.engine.get(f"/volumes/{place.volume}") or {}
    return is_anonymous(key) or get_label(volume, "project") == project.name


def _remove_empty_volume(project: HostProject, key: str, place: Place) -> None:
    """Remove a volume of the project if its folder has nothing left, also beside the data."""
    is_empty = not os.listdir(place.path) and len(os.listdir(os.path.dirname(place.path))) == 1
    if is_empty and _is_own_volume(project, key, place):
        run_program("", "docker", "volume", "rm", place.volume)
