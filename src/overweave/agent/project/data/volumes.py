"""Compares Docker's volumes with the user's files, and replaces those that were created otherwise."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import PROJECT_LABEL, name_label
from overweave.agent.model.data_keys import PATH, make_path_key, make_volume_key, parse_key
from overweave.agent.model.mount_paths import is_within, locate_mount
from overweave.agent.model.placement import LEFT, OWN, TOUCHED, UNTOUCHED, CopyDetails
from overweave.agent.model.volumes import (
    LOCAL,
    NOT_OURS,
    OTHER_DATA,
    REPLACEABLE,
    Misdirection,
    VolumeDefinition,
    VolumeReport,
    WantedVolume,
    read_volume_definition,
)
from overweave.agent.project.base.frames import NOTE, send_frame
from overweave.agent.project.base.host_project import HostProject, run_program
from overweave.agent.project.base.state import get_label, get_name, is_of_service
from overweave.agent.project.files.origins import has_files

from .places import locate_data, name_stand_in
from .placing import create_volume
from .seals import check_seal

if TYPE_CHECKING:
    from collections.abc import Mapping


def survey_volumes(project: HostProject, wanted: Mapping[str, WantedVolume]) -> dict[str, VolumeReport]:
    """Report on each volume, by name. If one has led its services elsewhere than the record says, correct the
    record's marks, without saving it."""
    entries = project.engine.get("/containers/json?all=1") if wanted else []
    return {name: _survey_volume(project, name, volume, entries) for name, volume in wanted.items()}


def _survey_volume(project: HostProject, name: str, wanted: WantedVolume, entries: list[Any]) -> VolumeReport:
    found = project.engine.get(f"/volumes/{name}")
    definition = _complete_definition(project, wanted, found)
    verdict, difference = _judge_volume(project, name, definition, found)
    if verdict and definition.is_plain and found and read_volume_definition(found).folder:
        project.unbound_volumes = (*project.unbound_volumes, name)
    users = [entry for entry in entries if any(m.get("Name") == name for m in entry["Mounts"] or ())]
    misdirection = found and _find_misdirection(project, wanted, found, users, differs=bool(verdict))
    if misdirection:
        _correct_marks(project, misdirection)
    return VolumeReport(
        verdict=verdict,
        difference=difference,
        users=[(get_name(entry), _get_own_service(project, entry)) for entry in users],
        misdirection=misdirection,
    )


def _get_own_service(project: HostProject, entry: Any) -> str:
    is_own = is_of_service(entry) and get_label(entry, "project") == project.name
    return get_label(entry, "service") if is_own else ""


def _complete_definition(project: HostProject, wanted: WantedVolume, found: Any) -> VolumeDefinition:
    """Return a definition in this host's terms. A value that the tool can't know counts as unchanged."""
    present = (found and found["Options"]) or {}
    options = {key: present.get(key, "") if text is None else text for key, text in wanted["options"].items()}
    if path := parse_key(wanted["key"]).path:
        options["device"] = locate_mount(project.record, os.path.expanduser(path))
    return VolumeDefinition(wanted["driver"], options)


def _is_same_source(one: VolumeDefinition, other: VolumeDefinition) -> bool:
    if one.folder and other.folder:
        return os.path.realpath(one.folder) == os.path.realpath(other.folder)
    return one.source == other.source and not one.has_own_folder


def _is_same_definition(one: VolumeDefinition, other: VolumeDefinition) -> bool:
    if one.driver.partition(":latest")[0] != other.driver.partition(":latest")[0]:
        return False
    if one.driver != LOCAL or one.has_own_folder:
        return one.options == other.options
    # The kernel ignores the type of a bind mount.
    has_same_type = bool(one.folder) or one.options.get("type") == other.options.get("type")
    return _is_same_source(one, other) and one.flags == other.flags and has_same_type


def _judge_volume(project: HostProject, name: str, wanted: VolumeDefinition, found: Any) -> tuple[str, str]:
    """Return the verdict and the difference of a `VolumeReport`."""
    real, owner = found and read_volume_definition(found), get_label(found or {}, "project")
    # Compose, too, takes a volume that somebody else has made as it is.
    if not found or _is_same_definition(real, wanted) or (wanted.is_plain and owner != project.name):
        is_apart = wanted.is_plain and locate_data(project, make_volume_key(name)).volume != name
        return (REPLACEABLE, f"has its data in {name_stand_in(name)}") if is_apart else ("", "")
    if real.describe() == wanted.describe():
        difference = "was created with other options than your files have"
    else:
        difference = f"is {real.describe()}, and by your files it is {wanted.describe()}"
    if real.driver != LOCAL or owner != project.name:
        return NOT_OURS, difference
    if _is_same_source(real, wanted) or real.options.get("type") == "tmpfs":
        return REPLACEABLE, difference
    path = found["Mountpoint"] if real.has_own_folder else real.folder
    can_move = all(definition.is_plain or definition.folder for definition in (real, wanted))
    return REPLACEABLE if can_move or (path and not has_files(path)) else OTHER_DATA, difference


def _find_real_key(project: HostProject, found: Any) -> str:
    """Return the key of the place to which a volume leads; "" if nobody can look into it."""
    real = read_volume_definition(found)
    if not real.folder:
        return make_volume_key(found["Name"]) if real.is_plain else ""
    known = sorted({*project.record["data"], *project.record["placement"]["data"]}, key=len)
    return next((key for key in known if _leads_into(project, found, key)), "") or make_path_key(
        os.path.normpath(real.folder)
    )


def _leads_into(project: HostProject, found: Any, key: str) -> bool:
    place, folder = locate_data(project, key), read_volume_definition(found).folder
    if parse_key(key).kind == PATH:
        return bool(folder) and is_within(os.path.realpath(folder), place.path)
    return place.volume == str(found["Name"])


def _find_misdirection(
    project: HostProject, wanted: WantedVolume, found: Any, users: list[Any], *, differs: bool
) -> Misdirection | None:
    """Return where a volume's services have really written, if the fleet remembers something else or nothing.
    Plain Compose and earlier releases leave a volume as it is when its definition changes."""
    record, mounts = project.record, [list(mount) for mount in wanted["mounts"]]
    places, host, real = record["placement"]["data"], record["host"], _find_real_key(project, found)
    if not (real and mounts) or any(place["next"] for place in places.values()):
        return None
    used = (
        key
        for key, place in places.items()
        if host in place["hosts"] and any(mount in place["mounts"] for mount in mounts) and key != real
    )
    assumed = next((key for key in used if not _leads_into(project, found, key)), "")
    is_mounted = any(
        [_get_own_service(project, entry), mount["Destination"]] in mounts
        for entry in users
        for mount in entry["Mounts"]
        if mount.get("Name") == found["Name"]
    )
    if assumed:
        is_misled = is_mounted or (
            differs and assumed == wanted["key"] and _has_later_writes(project, real, assumed)
        )
    else:
        is_new = not any(places[key]["hosts"] for key in (real, wanted["key"]) if key in places)
        is_misled = differs and is_new and record["data"].get(real) != LEFT
        is_misled = is_misled and not _leads_into(project, found, wanted["key"])
    if is_misled and has_files(locate_data(project, real).path):
        return Misdirection(assumed=assumed, real=real, mounts=mounts)
    return None


def _has_later_writes(project: HostProject, key: str, successor: str) -> bool:
    """Return whether some data may have been in use after it was given up for another place."""
    seal, checksum = check_seal(project, key, locate_data(project, key))
    place = locate_data(project, successor)
    is_idle = check_seal(project, successor, place)[0] == UNTOUCHED or not has_files(place.path)
    # What is written before a copy is marked as outdated shows only by the lack of a checksum.
    return seal == TOUCHED or (is_idle and not checksum)


def _correct_marks(project: HostProject, misdirection: Misdirection) -> None:
    marks, details, real = project.record["data"], project.record["details"], misdirection["real"]
    if marks.get(real) != OWN:
        marks[real], details[real] = OWN, CopyDetails(lineage=details.get(real, {}).get("lineage", []))
    if misdirection["assumed"]:
        marks[misdirection["assumed"]] = LEFT


def replace_volume(project: HostProject, name: str, source: str, wanted: WantedVolume) -> None:
    """Clear the way for a volume as the files have it under ``source``. No container may have it. This
    deletes no data, and may run again after an interruption."""
    found, stand_in = project.engine.get(f"/volumes/{name}"), name_stand_in(name)
    definition = _complete_definition(project, wanted, found)
    if found and _judge_volume(project, name, definition, found)[0] in (REPLACEABLE, OTHER_DATA):
        key, is_plain = make_volume_key(name), read_volume_definition(found).is_plain
        if is_plain and definition.folder and key in project.record["data"] and not _has_content(found):
            # No stand-in will show that this key no longer means the volume.
            project.record["data"][key] = LEFT
            project.save_record()
        if read_volume_definition(found).has_own_folder and _has_content(found):
            _shelve_volume(project, stand_in)
            _transfer_content(project, found, stand_in, {PROJECT_LABEL: project.name})
            if definition.folder:
                send_frame(NOTE, f"what {name} had is kept in the volume {stand_in}")
        else:
            run_program(f"the volume {name} can't be replaced", "docker", "volume", "rm", name)
    if definition.is_plain and (kept := project.engine.get(f"/volumes/{stand_in}")):
        if locate_data(project, make_volume_key(name)).volume == stand_in:
            _transfer_content(
                project, kept, name, {PROJECT_LABEL: project.name, name_label("volume"): source}
            )
    elif not definition.folder:
        # The new volume has the same key, and the stand-in would be taken for it.
        _shelve_volume(project, stand_in)


def _has_content(volume: Any) -> bool:
    """Return whether a volume's folder has anything, or has copies beside it."""
    folder = volume["Mountpoint"]
    return bool(_list_beside(folder) or (os.path.isdir(folder) and os.listdir(folder)))


def _list_beside(folder: str) -> list[str]:
    parent, own = os.path.split(folder)
    return [name for name in os.listdir(parent) if name.startswith(own) and name != own]


def _shelve_volume(project: HostProject, name: str) -> None:
    """Give a volume a name with the time, if it exists."""
    if found := project.engine.get(f"/volumes/{name}"):
        shelved = f"{name}-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
        _transfer_content(project, found, shelved, {PROJECT_LABEL: project.name})
        send_frame(NOTE, f"the former data is kept in the volume {shelved}")


def _transfer_content(project: HostProject, volume: Any, name: str, labels: Mapping[str, str]) -> None:
    """Rename a volume, which Docker can't: move its folders into a new one, and remove it."""
    create_volume(name, labels)
    old, new = volume["Mountpoint"], project.engine.get(f"/volumes/{name}")["Mountpoint"]
    for entry in _list_beside(old):
        os.rename(f"{os.path.dirname(old)}/{entry}", f"{os.path.dirname(new)}/{entry}")
    if os.path.isdir(old) and os.listdir(old):
        os.rename(old, new)
        os.mkdir(old)
    run_program(f"the volume {volume['Name']} can't be replaced", "docker", "volume", "rm", volume["Name"])
