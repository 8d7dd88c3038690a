"""Finds the containers that can write to a service's data, although nobody has asked for that."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from overweave.agent.model.compose_insides import is_one_off
from overweave.agent.model.host_health import WRITERS, Ailment
from overweave.agent.model.mount_paths import is_host_path, is_within
from overweave.agent.model.placement import DataPlace
from overweave.agent.project.base.state import get_label, get_name, is_of_service

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from overweave.agent.project.base.host_project import HostProject

SHELL = re.compile(r"(^|[ /])(ba|a|da)?sh$")


def list_own_writers(
    project: str, place: DataPlace, writers: Sequence[tuple[Any, Any]]
) -> list[tuple[Any, Any]]:
    """Return those of the host's containers, each with a writable mount, that the record gives some data."""
    return [
        (entry, mount)
        for entry, mount in writers
        if [get_label(entry, "service"), mount["Destination"]] in place["mounts"]
        and is_of_service(entry)
        and get_label(entry, "project") == project
    ]


def find_second_writers(
    project: HostProject, key: str, writers: Sequence[tuple[Any, Any]]
) -> Iterator[Ailment]:
    """Yield an error for each of the host's ``writers`` that is on some data beside its service, unasked."""
    place = project.record["placement"]["data"][key]
    if not (own := list_own_writers(project.name, place, writers)):
        return
    owner, owned = min(own, key=lambda writer: writer[0]["Created"])
    service, services = get_label(owner, "service"), {name for name, _ in place["mounts"]}
    last = project.record["started"].get(service)
    for entry, mount in writers:
        if entry is owner or not (owned["Source"] and is_within(mount["Source"], owned["Source"])):
            continue
        is_own = get_label(entry, "project") == project.name and _is_of_compose(entry)
        if is_own and get_label(entry, "service") in services:
            is_sibling = is_of_service(entry) and get_label(entry, "service") == service
            is_intended = not (is_sibling and last and last.get("replicas") == 1)
        else:
            is_twin = mount["Destination"] == owned["Destination"] and is_same_server(entry, owner)
            is_intended = _is_intended(project, entry, is_twin=is_twin, is_common=is_host_path(key))
        if not is_intended:
            name, data = get_name(entry), owned.get("Name") or owned["Source"]
            problem = f"is not alone on its data: {name} can write to {data}, too"
            yield Ailment(WRITERS, True, project.name, service, problem, name)


def is_same_server(one: Any, other: Any) -> bool:
    """Return whether two listed containers run the same program of one image, in whichever version."""
    names = {entry["Image"].rpartition("/")[2].partition(":")[0] for entry in (one, other)}
    has_same_image = one["ImageID"] == other["ImageID"] or (len(names) == 1 and names != {"sha256"})
    return has_same_image and _name_program(one) == _name_program(other)


def _name_program(entry: Any) -> str:
    """Return a container's command without its options. A shell's script is no option."""
    command: str = entry.get("Command", "")
    program = command.partition(" -")[0]
    return command if SHELL.search(program) else program


def _is_intended(project: HostProject, entry: Any, *, is_twin: bool, is_common: bool) -> bool:
    """Return whether a container may share a service's data.

    It ``is_twin`` if it runs the service's server on the same mount. The data ``is_common``
    if it is a path of the host, which anybody may use.
    """
    if not (container := project.engine.get(f"/containers/{entry['Id']}/json")):
        return True
    settings, own_project = container["HostConfig"], get_label(entry, "project")
    if not _is_of_compose(entry):
        # People back a volume up with these options.
        return not is_twin and (is_common or bool(settings.get("AutoRemove") or settings.get("VolumesFrom")))
    if own_project != project.name:
        return is_common or not is_twin
    mounting = {name for place in project.record["placement"]["data"].values() for name, _ in place["mounts"]}
    is_asked_for = not is_of_service(entry) or get_label(entry, "service") in mounting
    return is_asked_for or bool(settings.get("VolumesFrom"))


def _is_of_compose(entry: Any) -> bool:
    """Return whether Compose has made a container. Any other may have the project's label from its image."""
    return is_of_service(entry) or is_one_off(entry.get("Labels") or {})
