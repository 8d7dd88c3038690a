"""Answers the planner's questions about data that is to move, or that a service would see elsewhere."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, TypedDict

from overweave.agent.model.data_keys import PATH, parse_key
from overweave.agent.model.mount_paths import is_host_path, locate_mount
from overweave.agent.model.placement import RecordFields
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.labels import has_selinux
from overweave.agent.project.files.origins import has_files, has_own_data

from .onlookers import list_onlookers, name_onlooker
from .places import foresee_path, locate_data
from .placing import measure_size, require_gnu_tar, split_path
from .sharing import find_sharers, list_uses
from .sync import find_rsync, has_few_files

if TYPE_CHECKING:
    from collections.abc import Sequence


class PlaceSurvey(TypedDict):
    """What a move needs to know of a place. ``sharers`` have the fields of a `Sharer`, and ``onlookers``
    name all containers that see it. The others are those of a `Transfer`."""

    sharers: Sequence[tuple[str, bool, bool]]
    onlookers: Sequence[str]
    size: int
    name: str
    is_small: bool


class MoveSurvey(TypedDict):
    """``rsync`` is the answer of `find_rsync`."""

    rsync: Sequence[int]
    has_selinux: bool
    places: dict[str, PlaceSurvey]


def survey_moves(
    project: HostProject, sources: Sequence[str], targets: Sequence[str], paths: RecordFields
) -> MoveSurvey:
    """Describe the places with these keys. Only the ``sources`` are measured. ``paths`` are fields that the
    record is about to get."""
    project.set_fields(paths)
    if sources:
        require_gnu_tar()
    uses, places = [use for use in list_uses(project) if use.project != project.name], {}
    entries = project.engine.get("/containers/json?all=1")
    for key in (*targets, *sources):
        place = locate_data(project, key, is_target=key not in sources)
        places[key] = PlaceSurvey(
            sharers=find_sharers(key, place, uses),
            onlookers=sorted({*map(name_onlooker, list_onlookers(entries, foresee_path(project, place)))}),
            size=measure_size(place.path) if key in sources else 0,
            name=split_path(place.path)[1],
            is_small=key in sources and has_few_files(place.path),
        )
    return MoveSurvey(rsync=find_rsync(), has_selinux=has_selinux(), places=places)


def find_hidden_data(
    project: HostProject, changes: Sequence[tuple[Sequence[str], Sequence[str], bool]], paths: RecordFields
) -> list[bool]:
    """Return for each change of a mount whether it hides data. A change has the former and the new
    `Location`, and whether only a folder counts."""
    project.set_fields(paths)
    return [
        _has_data(project, former, needs_folder=needs_folder)
        and _resolve_location(project, former) != _resolve_location(project, new)
        for former, new, needs_folder in changes
    ]


def _resolve_location(project: HostProject, location: Sequence[str]) -> str:
    key, part = location
    top = locate_data(project, key).path if key else ""
    return top and os.path.realpath(f"{top}/{part}")


def _has_data(project: HostProject, location: Sequence[str], *, needs_folder: bool) -> bool:
    key, part = location
    if not (path := _resolve_location(project, location)):
        # Nobody can look into a volume with a driver.
        return bool(locate_data(project, key).obstacle) and not needs_folder
    if needs_folder and not os.path.isdir(path):
        return False
    if parse_key(key).kind == PATH and not is_host_path(key):
        shipped = os.path.normpath(f"{locate_mount(project.record, parse_key(key).path)}/{part}")
        return has_own_data(shipped, project.manifest, digests=project.digests)
    return has_files(path)
