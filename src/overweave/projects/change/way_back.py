"""Foresees whether the data that a drain takes off a host can come back, and by which command."""

from __future__ import annotations

import shlex

from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.host_health import name_service
from overweave.agent.model.placement import keeps_data
from overweave.agent.project.data.room import RoomSurvey, survey_room
from overweave.core.errors import raise_refusals
from overweave.fleet.session import Session
from overweave.projects.data.room import list_return_obstacles
from overweave.projects.survey.facts import find_placement

from .plan import ChangePlan


def spell_undo(planned: ChangePlan) -> str:
    """Return the command that undoes a drain. A member that the drain has given up returns on its old data,
    since its fellows have what it has missed."""
    host = planned.change.cause.host
    words = ["overweave", "drain", host, "--undo"]
    if planned.change.instructions.move_data:
        words.append("--move-data")
    for project in planned.projects:
        before = find_placement(project.states)
        for service in (service for services in before["members"] for service in services):
            old, new = {*before["services"].get(service, ())}, {*project.hosts.get(service, ())}
            if new and new < old and host in old - new and keeps_data(before, service):
                words += ["--use-data", name_service(project.name, service)]
    return shlex.join(words)


def foresee_return(session: Session, planned: ChangePlan, host: str) -> list[str]:
    """Raise `Refused` if the data that leaves a host might not fit in again. Return a warning for each of its
    disks that a reboot would probably leave out."""
    rooms: dict[str, RoomSurvey] = {}
    for project in planned.projects:
        if keys := [move.source_key for move in project.moves if move.source == host]:
            found = project.bundle.remote.call(session, host, survey_room, keys, project.states[host].paths)
            rooms |= {f"{describe_data(key)} of {project.name}": room for key, room in found.items()}
    raise_refusals([*list_return_obstacles(host, rooms)])
    return [
        f"neither /etc/fstab nor a unit mounts the disk at {disk} at boot; the data comes back only once it "
        "is mounted again"
        for disk in sorted({room["disk"] for room in rooms.values() if not room["mounts_at_boot"]})
    ]
