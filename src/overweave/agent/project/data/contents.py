"""Says what lies in a project's volumes and folders now, and whether data has been lost."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.linux.mounts import Mount, find_mount
from overweave.agent.model.data_keys import (
    PATH,
    parse_key,
)
from overweave.agent.model.host_health import COVERED_DATA, name_service
from overweave.agent.model.mount_paths import (
    is_anonymous,
    is_host_path,
    locate_mount,
)
from overweave.agent.model.placement import OWN, UNCHECKED
from overweave.agent.model.shipping import WRITABLE
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label, get_name, is_of_service
from overweave.agent.project.files.origins import (
    find_last_write,
    has_files,
    has_own_data,
    walk_paths,
)

from .disks import find_covering_disk, find_missing_disk, is_unmounted
from .mount_points import has_leftovers, is_mount_point, is_real_folder, list_contents
from .places import ANONYMOUS_NAME, Place, foresee_path, is_shared, locate_data, locate_unfinished
from .seals import check_seal
from .users import MountIndex, index_mounts, is_container_running

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Sequence


class DataReport(TypedDict):
    """The fields of the tool's `DataState`, which explains them."""

    exists: bool
    has_data: bool
    obstacle: str
    path: str
    volume: str
    is_named: bool
    is_shared: bool
    has_leftovers: bool
    missing_disk: str
    disk_setting: str
    current_until: float
    unfinished: str
    unfinished_until: float
    loss: str
    seal: str
    checksum: str
    users: list[tuple[str, str, bool, bool]]


def find_loss(
    project: HostProject, key: str, place: Place, *, is_running: bool, mounts: Sequence[Mount] = ()
) -> str:
    """Return what has happened to the data on which a service has run here; "" if it is still there."""
    record = project.record
    if record["data"].get(key) != OWN or place.is_volatile or (place.obstacle and not place.path):
        return ""
    details = record["details"].get(key)
    if details is None:
        # An earlier release has set the mark, and did so before Compose made the place.
        has_failed = any(not started["is_ready"] for started in record["started"].values())
        return "" if os.path.exists(place.path) or has_failed else "is gone"
    if details.get("has_lost_disk"):
        return "was on a disk that is gone for good"
    path = foresee_path(project, place)
    if is_unmounted(disk := details.get("mount_point", "/"), path, mounts):
        return f"is on a disk that is not mounted at {disk}"
    if disk := find_covering_disk(details, path, mounts):
        return f"{COVERED_DATA} {disk}"
    if not os.path.exists(place.path):
        # Several containers each had an anonymous volume, and no name leads to those.
        return "is gone" if details.get("had_data" if details.get("volume") == "" else "inode") else ""
    # A service that runs may empty its own folder, such as a queue.
    is_in_use = is_running and os.stat(place.path).st_ino == details.get("inode")
    return "is empty" if details.get("had_data") and not is_in_use and not has_files(place.path) else ""


def _holds_data(
    project: HostProject, key: str, place: Place, kind: str, local: Callable[[str], str | None] | None
) -> bool:
    if not place.path:
        return bool(place.obstacle)
    if is_shared(key, place):
        return True
    if is_mount_point(place.path) and not any(
        has_files(f"{place.path}/{name}") for name in list_contents(place.path)
    ):
        return False
    if (parts := parse_key(key)).kind == PATH and not is_host_path(key):
        return has_own_data(
            locate_mount(project.record, parts.path), project.manifest, kind, local, project.digests
        )
    return has_files(place.path)


def _has_unshipped_files(project: HostProject, key: str, place: Place) -> bool:
    """Return whether a place has a file that the manifest lacks. Unlike `_holds_data`, this reads none."""
    parts = parse_key(key)
    top = locate_mount(project.record, parts.path) if parts.kind == PATH else place.path
    return any(path not in project.manifest and os.path.isfile(path) for path in walk_paths(top))


def observe_data(project: HostProject, keys: Iterable[str], *, has_run: bool = False) -> None:
    """Note in the record, without saving it, where the data in use lies and whether there is any.

    Only if its service ``has_run`` until now, it may have emptied the place itself.
    """
    record, index = project.record, index_mounts(project)
    for key in keys:
        place = locate_data(project, key)
        if is_anonymous(key) and key not in record["data"] and index.list_users(place):
            record["data"][key] = OWN
        is_lost = find_loss(project, key, place, is_running=has_run)
        if record["data"].get(key) != OWN or is_lost or not os.path.exists(place.path):
            continue
        details = record["details"].setdefault(key, {})
        details["mount_point"], details["inode"] = find_mount(place.path).point, os.stat(place.path).st_ino
        if has_run or not details.get("had_data"):
            details["had_data"] = _has_unshipped_files(project, key, place)
        if is_anonymous(key):
            details["volume"] = "" if place.obstacle else place.volume


def _is_placed_here(project: HostProject, key: str) -> bool:
    """Return whether an unfinished change has brought some data's service to this host."""
    place = project.record["placement"]["data"].get(key)
    return bool(place and project.record["host"] in place["next"])


def inspect_data(
    project: HostProject,
    index: MountIndex,
    key: str,
    kind: str = WRITABLE,
    local: Callable[[str], str | None] | None = None,
    *,
    checks_seal: bool = True,
    companions: Container[str] = (),
) -> DataReport:
    """Return what lies at a place. ``kind`` and ``local`` are as in `has_own_data`. The ``companions`` are
    services of other projects, as PROJECT/SERVICE, that may move along."""
    place, own, strangers = locate_data(project, key), [], set()
    for entry, mount in index.list_users(place):
        is_companion = name_service(get_label(entry, "project"), get_label(entry, "service")) in companions
        if is_of_service(entry) and get_label(entry, "project") == project.name:
            own.append(
                (get_label(entry, "service"), mount["Destination"], mount["RW"], is_container_running(entry))
            )
        elif mount["RW"] and is_container_running(entry) and not is_companion:
            strangers.add(get_name(entry))
    details, obstacle = project.record["details"].get(key, {}), place.obstacle
    if strangers:
        obstacle = f"{', '.join(sorted(strangers))} writes to it, too"
    if shared := is_shared(key, place):
        obstacle = "it is on a network file system"
    is_needed = checks_seal or own or _is_placed_here(project, key)
    seal, checksum = check_seal(project, key, place) if is_needed else (UNCHECKED, "")
    is_running, path = any(user[3] for user in own), "" if place.is_volatile else foresee_path(project, place)
    missing_disk, disk_setting = find_missing_disk(project.record, path) if path else ("", "")
    is_idle = bool(place.path) and not (is_running or shared or place.is_volatile)
    # A seal is dropped once a service has run on the copy.
    until = details.get("current_until", 0) if details.get("seal") else 0
    copy = f"{locate_unfinished(place.path)}/copy"
    unfinished = copy if is_idle and is_real_folder(copy) and has_files(copy) else ""
    return {
        "exists": os.path.isdir(place.path) or os.path.isfile(place.path) or bool(place.obstacle),
        "has_data": _holds_data(project, key, place, kind, local),
        "obstacle": obstacle,
        "path": place.path,
        "volume": place.volume,
        "is_named": details.get("is_named") or not ANONYMOUS_NAME.fullmatch(place.volume),
        "is_shared": shared,
        "has_leftovers": is_mount_point(place.path) and has_leftovers(place.path),
        "missing_disk": missing_disk,
        "disk_setting": disk_setting,
        "current_until": until or (find_last_write(place.path) if is_idle else 0),
        "unfinished": unfinished,
        "unfinished_until": find_last_write(unfinished) if unfinished else 0,
        "loss": find_loss(project, key, place, is_running=is_running),
        "seal": seal,
        "checksum": checksum,
        "users": own,
    }
