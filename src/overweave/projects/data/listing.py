"""Lists where the data of projects is, and plans the removal of outdated copies."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.data_keys import PATH, make_volume_key, parse_key
from overweave.agent.model.mount_paths import is_host_path
from overweave.agent.model.placement import ARRIVED, PARTIAL, DataPlace
from overweave.agent.project.data.copies import list_copies
from overweave.agent.project.data.rescues import RescueReport, list_rescues
from overweave.core.errors import Refused, UsageError
from overweave.fleet.session import Session
from overweave.projects.survey.facts import DataState, HostState, States
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.facts.base.parsing import translate_parse_errors
from overweave.remote.steps import Plan, Stage, Step, make_plan

from .copies import Copy, State, find_copies
from .memory import recall_places
from .steps import ForgetDisk, RemoveCopy, RemoveRescue

IN_USE, LEFT_BEHIND, UNFINISHED, SET_ASIDE = "in use", "left behind", "unfinished", "set aside"
MISSING, UNKNOWN, UNUSED = "missing", "unknown", "unused"
ONLY = "only copy"
"""It is outdated, and has something that the data in use did not get from it."""
RESCUED = "rescued"
"""It is what a container had written outside its mounts when we removed it."""
OUTDATED_STATES = (LEFT_BEHIND, UNFINISHED, SET_ASIDE, ONLY, RESCUED)
STATE_NAMES = {
    State.VALID: IN_USE,
    State.EMPTY: IN_USE,
    State.LOST: MISSING,
    State.AWAY: UNKNOWN,
    State.OUTDATED: LEFT_BEHIND,
    State.CHANGED: LEFT_BEHIND,
    State.FOREIGN: UNUSED,
}
LAST_TRACE = "it is a part of data that was given up since, and may be the best that is left of that"
MOVE_UNFINISHED = "a move is unfinished"
ONLY_COPY = "the data in use was not copied from it"
ONLY_RESCUE = "it may be all that is left of these files"
REPLACED_FILES = "it has the host's own files, as they were before `up` replaced them"


class Extent(NamedTuple):
    """The bytes of a copy and of the paths beside it, and what speaks against removing them.

    - ``fingerprints``: of the copy, unless it is needed, and of the ``asides``.
    - ``lineage``: as in `CopyDetails`.
    - ``generation``: that of the ``unfinished`` copy.
    - ``left_by``: the host's other projects that have recorded the place.
    - ``is_external``: it is a volume that was not made for this project.
    """

    size: int | None = None
    asides: Mapping[str, int] = {}
    unfinished: Mapping[str, int] = {}
    needed_by: str = ""
    fingerprints: Mapping[str, str] = {}
    lineage: Sequence[str] = ()
    left_by: Sequence[str] = ()
    is_external: bool = False
    generation: int = 0


class Verdict(NamedTuple):
    """Why a path stays; "" if it need not. It ``can_be_discarded`` if only the user can tell whether it is
    needed."""

    kept_because: str = ""
    can_be_discarded: bool = False


class DataRow(NamedTuple):
    """One copy on one host. ``kept_because`` is "" if it is outdated, and nothing speaks against removing
    it. ``can_be_discarded`` is that of a `Verdict`. ``loss`` and ``current_until`` are as in `DataState`;
    the latter is None if it is unknown."""

    project: str
    services: Sequence[str]
    key: str
    host: str
    path: str
    size: int | None
    state: str
    kept_because: str
    can_be_discarded: bool
    fingerprint: str
    loss: str = ""
    current_until: float | None = None

    @property
    def address(self) -> str:
        """The word that names it after --discard."""
        return f"{self.host}:{self.path}"


def list_data(session: Session, project: str, surveyed: States) -> list[DataRow]:
    """Ask the hosts for all copies of a project's data."""
    extents: dict[tuple[str, str], Extent] = {}
    rescued: dict[str, list[DataRow]] = {}

    def inspect_host(host: str) -> HostState:
        answer = RemoteProject(project).call(session, host, list_copies)
        rescues = RemoteProject(project).call(session, host, list_rescues)
        with translate_parse_errors("its list of data can't be read", host=host):
            rescued[host] = [_describe_rescue(project, host, rescue) for rescue in rescues]
            extents.update({(host, key): Extent(**extent) for key, (_, extent) in answer.items()})
            return replace(
                surveyed[host], data={key: DataState.decode(found) for key, (found, _) in answer.items()}
            )

    states, rows = session.each(surveyed, inspect_host).all(), list[DataRow]()
    places = recall_places(states, {})
    copies = {
        key: find_copies(states, key, place, is_writable=bool(place["mounts"])).values()
        for key, place in places.items()
    }
    # Of all keys, since data may have moved into another volume.
    valid = ((copy.host, key) for key in places for copy in copies[key] if copy.state is State.VALID)
    lineage = {digest for where in valid for digest in extents.get(where, Extent()).lineage}
    for key, place in places.items():
        users = (user.service for copy in copies[key] for user in copy.data.users)
        services = sorted({name for name, _ in place["mounts"]} or {*users})
        doubt = _find_doubt(place, [copy.state for copy in copies[key]])
        for copy in copies[key]:
            extent = extents.get((copy.host, key), Extent())
            for path, size, state, verdict in _list_paths(key, place, copy, extent, lineage):
                reason, can_be_discarded = Verdict(doubt) if doubt and state in OUTDATED_STATES else verdict
                found = path, size, state, reason, can_be_discarded, extent.fingerprints.get(path, "")
                loss, until = copy.data.loss if state == MISSING else "", _find_date(copy, path, state)
                rows.append(DataRow(project, services, key, copy.host, *found, loss, until))
    rows += (row for host in states for row in rescued[host])
    return sorted(rows, key=lambda row: (row.services, row.key, row.state != IN_USE))


def _describe_rescue(project: str, host: str, rescue: RescueReport) -> DataRow:
    return DataRow(
        project,
        [rescue["service"]],
        make_volume_key(rescue["volume"]),
        host,
        rescue["path"],
        rescue["size"],
        RESCUED,
        kept_because=f"it is needed by {rescue['needed_by']}" if rescue["needed_by"] else ONLY_RESCUE,
        can_be_discarded=not rescue["needed_by"],
        fingerprint="",
        current_until=rescue["time"],
    )


def _find_date(copy: Copy, path: str, state: str) -> float | None:
    if path == copy.data.path:
        return (copy.data.current_until or None) if state in (*OUTDATED_STATES, UNUSED) else None
    return (copy.data.unfinished_until or None) if state == UNFINISHED else None


def _find_doubt(place: DataPlace, states: Sequence[State]) -> str:
    """Return why an outdated copy may yet be needed; "" if the valid ones are safe."""
    if State.LOST in states:
        return "the valid copy is missing"
    if State.AWAY in states:
        return "the host of the valid copy was not asked"
    return MOVE_UNFINISHED if place["next"] else ""


def _list_paths(
    key: str, place: DataPlace, copy: Copy, extent: Extent, lineage: Collection[str]
) -> Iterator[tuple[str, int | None, str, Verdict]]:
    """Yield the path, size and state of each of a host's rows. ``lineage`` is that of the valid copies."""
    state = STATE_NAMES.get(copy.state, "")
    if state == LEFT_BEHIND and (copy.host in place["next"] or copy.mark in (PARTIAL, ARRIVED)):
        state = UNFINISHED
    is_dull = copy.state is State.EMPTY and not (place["mounts"] and copy.data.exists)
    if state and not is_dull:
        is_outdated = state in (LEFT_BEHIND, UNFINISHED)
        verdict = _judge_copy(key, copy, extent, lineage) if is_outdated else Verdict("it is not outdated")
        lives_on = copy.data.checksum in lineage or copy.data.is_shared
        state = ONLY if state == LEFT_BEHIND and not lives_on else state
        yield copy.data.path, extent.size if copy.data.exists else None, state, verdict
    is_last_trace = copy.data.unfinished and extent.generation != place.get("generation", 0)
    for path, size in extent.unfinished.items():
        yield path, size, UNFINISHED, Verdict(LAST_TRACE, True) if is_last_trace else Verdict()
    for path, size in extent.asides.items():
        # Renaming has kept its fingerprint.
        if extent.fingerprints[path] in lineage:
            yield path, size, SET_ASIDE, Verdict()
        else:
            is_of_project = parse_key(key).kind == PATH and not is_host_path(key)
            yield path, size, ONLY, Verdict(REPLACED_FILES if is_of_project else ONLY_COPY, True)


def _judge_copy(key: str, copy: Copy, extent: Extent, lineage: Collection[str]) -> Verdict:
    """Let an outdated copy go only if it is the project's alone, and a valid one has descended from it."""
    if extent.needed_by:
        return Verdict(f"it is needed by {extent.needed_by}")
    if copy.data.obstacle:
        return Verdict(copy.data.obstacle)
    if copy.state is State.CHANGED:
        return Verdict("somebody may have changed it since", not is_host_path(key))
    # It may be /var/log, so nobody is told how to empty it.
    if is_host_path(key) and not copy.data.checksum:
        return Verdict("it is a path of the host that was never copied")
    if extent.left_by:
        return Verdict(f"{', '.join(extent.left_by)} has left data in it, too", True)
    if extent.is_external:
        return Verdict("it is an external volume, which may not be this project's alone", True)
    return Verdict() if copy.data.checksum in lineage else Verdict(ONLY_COPY, True)


def discard_copies(rows: Sequence[DataRow], addresses: Collection[str]) -> list[DataRow]:
    """Return the rows, with nothing that keeps those that the user gives up. Raises `UsageError` for an
    unknown address, and `Refused` for a copy that must stay."""
    for address in addresses:
        if not (named := [row for row in rows if row.address == address]):
            raise UsageError(
                f"--discard {address} names no copy", hint="`overweave data` prints the words for each"
            )
        for row in (row for row in named if row.kept_because and not row.can_be_discarded):
            raise Refused(f"{address} can't be discarded: {row.kept_because}", hint="see `overweave data`")
    return [row._replace(kept_because="") if row.address in addresses else row for row in rows]


def plan_forgetting(projects: Mapping[str, States], host: str, point: str) -> Plan:
    """Return the plan that gives up a disk of a host, for all projects that have recorded it."""
    steps = (
        ForgetDisk(host, "you have said that it is gone", RemoteProject(name), point)
        for name, states in projects.items()
        if any(details.get("mount_point") == point for details in states[host].record["details"].values())
    )
    return make_plan(Stage("disks", tuple(steps)))


def plan_pruning(rows: Sequence[DataRow]) -> Plan:
    return make_plan(
        Stage("outdated copies", tuple(_plan_removal(row) for row in rows if not row.kept_because))
    )


def _plan_removal(row: DataRow) -> Step:
    project = RemoteProject(row.project)
    if row.state == RESCUED:
        return RemoveRescue(row.host, "its container is gone", project, parse_key(row.key).volume, row.path)
    return RemoveCopy(row.host, f"it is {row.state}", project, row.key, row.path, row.fingerprint)
