"""Lists where the data of projects is, and plans the removal of outdated copies."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.placement import ARRIVED, PARTIAL, DataPlace, is_host_path
from overweave.agent.project.copies import list_copies
from overweave.overlay.session import Session
from overweave.projects.survey.facts import DataState, HostState, States
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors
from overweave.remote.steps import Plan, Stage, make_plan

from .copies import Copy, State, find_copies
from .memory import recall_places
from .steps import RemoveCopy

IN_USE, LEFT_BEHIND, UNFINISHED, SET_ASIDE = "in use", "left behind", "unfinished", "set aside"
MISSING, UNKNOWN, UNUSED = "missing", "unknown", "unused"
STATE_NAMES = {
    State.VALID: IN_USE,
    State.EMPTY: IN_USE,
    State.LOST: MISSING,
    State.AWAY: UNKNOWN,
    State.OUTDATED: LEFT_BEHIND,
    State.CHANGED: LEFT_BEHIND,
    State.FOREIGN: UNUSED,
}


class Extent(NamedTuple):
    """The bytes of a copy, and of the paths beside it. ``needed_by`` keeps it from being removed."""

    size: int | None = None
    asides: Mapping[str, int] = {}
    unfinished: Mapping[str, int] = {}
    needed_by: str = ""


class DataRow(NamedTuple):
    """One copy on one host. ``kept_because`` is "" if it is outdated, and nothing speaks against removing
    it."""

    project: str
    services: Sequence[str]
    key: str
    host: str
    path: str
    size: int | None
    state: str
    kept_because: str


def list_data(session: Session, project: str, surveyed: States) -> list[DataRow]:
    """Ask the hosts for all copies of a project's data."""
    extents: dict[tuple[str, str], Extent] = {}

    def inspect_host(host: str) -> HostState:
        answer = RemoteProject(project).call(session, host, list_copies)
        with translate_parse_errors("its list of data can't be read", host=host):
            extents.update({(host, key): Extent(**extent) for key, (_, extent) in answer.items()})
            return replace(
                surveyed[host], data={key: DataState.decode(found) for key, (found, _) in answer.items()}
            )

    states, rows = session.each(surveyed, inspect_host).all(), list[DataRow]()
    for key, place in recall_places(states, {}).items():
        copies = find_copies(states, key, place, is_writable=bool(place["mounts"])).values()
        users = (user.service for copy in copies for user in copy.data.users)
        services = sorted({name for name, _ in place["mounts"]} or {*users})
        doubt = _find_doubt(place, [copy.state for copy in copies])
        for copy in copies:
            for found in _list_paths(key, place, copy, extents.get((copy.host, key), Extent()), doubt):
                rows.append(DataRow(project, services, key, copy.host, *found))
    return sorted(rows, key=lambda row: (row.services, row.key, row.state != IN_USE))


def _find_doubt(place: DataPlace, states: Sequence[State]) -> str:
    """Return why an outdated copy may yet be needed; "" if the valid ones are safe."""
    if State.LOST in states:
        return "the valid copy is missing"
    if State.AWAY in states:
        return "the host of the valid copy was not asked"
    return "a move is unfinished" if place["next"] else ""


def _list_paths(
    key: str, place: DataPlace, copy: Copy, extent: Extent, doubt: str
) -> Iterator[tuple[str, int | None, str, str]]:
    """Yield the last four fields of each of a host's rows."""
    state = STATE_NAMES.get(copy.state, "")
    if state == LEFT_BEHIND and (copy.host in place["next"] or copy.mark in (PARTIAL, ARRIVED)):
        state = UNFINISHED
    is_dull = copy.state is State.EMPTY and not (place["mounts"] and copy.data.exists)
    if state and not is_dull:
        is_outdated = state in (LEFT_BEHIND, UNFINISHED)
        reason = (doubt or _find_own_reason(key, copy, extent)) if is_outdated else "it is not outdated"
        yield copy.data.path, extent.size if copy.data.exists else None, state, reason
    yield from ((path, size, UNFINISHED, doubt) for path, size in extent.unfinished.items())
    yield from ((path, size, SET_ASIDE, doubt) for path, size in extent.asides.items())


def _find_own_reason(key: str, copy: Copy, extent: Extent) -> str:
    if copy.state is State.CHANGED:
        return "somebody may have changed it since"
    if extent.needed_by:
        return f"it is needed by {extent.needed_by}"
    if is_host_path(key) and not copy.data.checksum:
        return "it is a path of the host that was never copied"
    return copy.data.obstacle


def plan_pruning(rows: Sequence[DataRow]) -> Plan:
    steps = (
        RemoveCopy(row.host, f"it is {row.state}", RemoteProject(row.project), row.key, row.path)
        for row in rows
        if not row.kept_because
    )
    return make_plan(Stage("outdated copies", tuple(steps)))
