"""Plans `down --files`: which of a project's files go from the hosts, and what stays there."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from overweave.agent.model.mount_paths import is_within
from overweave.agent.model.placement import ROOT
from overweave.agent.project.leaving.handover import Handover, hand_over_data
from overweave.agent.project.leaving.remains import Remains, survey_remains
from overweave.agent.project.leaving.removal import forget_project, remove_own_files, remove_project_folder
from overweave.core.errors import Refused, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.projects.data.listing import (
    IN_USE,
    MOVE_UNFINISHED,
    OUTDATED_STATES,
    DataRow,
    list_data,
    plan_pruning,
)
from overweave.projects.steps.base import ProjectStep
from overweave.projects.survey.facts import States, find_placement
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.steps import Stage
from overweave.remote.steps.context import StepContext

from .down import require_all_hosts

MAX_PATH_LENGTH = 5000


@frozen
class RemoveOwnFiles(ProjectStep):
    destructive = True

    def __str__(self) -> str:
        return f"remove the copied files, the secrets and the releases of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, remove_own_files)


@frozen
class HandOverData(ProjectStep):
    key: str
    source: str
    target: str
    is_announced = True

    def __str__(self) -> str:
        return f"move {self.source} to {self.target}"

    def run(self, context: StepContext) -> None:
        self._call(context, hand_over_data, self.key, self.source, self.target)


@frozen
class RemoveProjectFolder(ProjectStep):
    must_go: bool

    def __str__(self) -> str:
        return f"remove the empty folder {ROOT}/{self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, remove_project_folder, self.must_go)


@frozen
class ForgetProject(ProjectStep):
    destructive = True

    def __str__(self) -> str:
        return f"remove the records of {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, forget_project)


class Leaving(NamedTuple):
    """A project whose files are to go. ``rows`` are all copies of its data, and ``remains`` what else each
    host has."""

    name: str
    states: States
    rows: Sequence[DataRow]
    remains: Mapping[str, Remains]

    @property
    def kept_copies(self) -> list[DataRow]:
        """The outdated copies that `data --prune` would keep, too."""
        return [row for row in self.rows if row.state in OUTDATED_STATES and row.kept_because]

    @property
    def occupied_hosts(self) -> list[str]:
        """The hosts on which something stays in the project's folder. Its records then stay, too."""
        occupied = {row.host for row in self.kept_copies if self.is_in_our_folder(row)}
        for host, found in self.remains.items():
            if found["strangers"] or any(not handover["target"] for handover in found["handovers"]):
                occupied.add(host)
        return sorted(occupied)

    @property
    def is_run_by_hand(self) -> bool:
        """Whether plain Compose has started the project since `down`, or before any `up`."""
        placement = find_placement(self.states)
        has_outsiders = any(found["outsiders"] for found in self.remains.values())
        return has_outsiders and (placement["is_down"] or not placement["serial"])

    @property
    def own_states(self) -> States:
        """The hosts' states without the containers that plain Compose runs."""
        if not self.is_run_by_hand:
            return self.states
        return {
            host: replace(
                state,
                containers=tuple(c for c in state.containers if c.id not in self.remains[host]["outsiders"]),
            )
            for host, state in self.states.items()
        }

    def is_in_our_folder(self, row: DataRow) -> bool:
        return is_within(row.path, self.remains[row.host]["top"])

    def list_unasked_hosts(self) -> list[str]:
        """Return the hosts with outdated copies that are not among those of this run."""
        places = find_placement(self.states)["data"].values()
        return sorted({host for place in places for host in place["outdated"]} - self.states.keys())

    def locate_after(self, row: DataRow) -> str:
        """Return the path that a copy has after the run."""
        for handover in self.remains[row.host]["handovers"]:
            if handover["target"] and is_within(row.path, handover["source"]):
                return handover["target"] + row.path[len(handover["source"]) :]
        return row.path


def survey_leaving(session: Session, name: str, states: States, folder: str) -> Leaving:
    """Ask the hosts what they have of a project. The folders with data are to go into ``folder``, if there is
    one. Raises `Refused`."""
    require_all_hosts(name, states, "--files")
    rows = list_data(session, name, states) if any(state.has_record for state in states.values()) else []
    if any(row.kept_because == MOVE_UNFINISHED for row in rows):
        raise Refused(
            f"a move of the data of {name} is unfinished",
            hint="`overweave up` finishes it, or names the ways on",
        )

    def survey_host(host: str) -> Remains:
        keys = [row.key for row in rows if row.host == host and row.state == IN_USE]
        copies = [row.path for row in rows if row.host == host and row.state in OUTDATED_STATES]
        return RemoteProject(name).call(session, host, survey_remains, keys, copies, folder)

    remains = session.each(states, survey_host).all()
    raise_refusals(
        [
            _refuse_handover(host, handover)
            for host, found in remains.items()
            for handover in found["handovers"]
            if handover["obstacle"]
        ]
    )
    return Leaving(name, states, [row for row in rows if row.host in states], remains)


def _refuse_handover(host: str, handover: Handover) -> Refused:
    message = f"{handover['source']} can't be moved to {handover['target']}: {handover['obstacle']}"
    return Refused(
        to_safe_line(message, MAX_PATH_LENGTH),
        host=host,
        hint="clear the way, or name another folder; without --data-to, the data stays where it is",
    )


def plan_leaving(leaving: Leaving) -> Iterator[Stage]:
    """Yield the stages that follow those of `plan_down`. Pure.

    The records go last, and from all hosts or none: they tell the valid copies from the outdated ones.
    """
    project, why = RemoteProject(leaving.name), "--files asks for it"
    recorded = [host for host, state in leaving.states.items() if state.has_record]
    occupied = leaving.occupied_hosts
    pruning = plan_pruning(leaving.rows)
    removals = [RemoveOwnFiles(host, why, project) for host in recorded if leaving.remains[host]["has_files"]]
    moves = [
        HandOverData(host, "it is data", project, handover["key"], handover["source"], handover["target"])
        for host in recorded
        for handover in leaving.remains[host]["handovers"]
        if handover["target"]
    ]
    yield from pruning.stages
    yield Stage("files", tuple(removals))
    yield Stage("data", tuple(moves))
    changed = {step.host for step in (*pruning.steps, *removals, *moves)}
    vacated = [host for host in recorded if host in changed - {*occupied} or not occupied]
    yield Stage("folders", tuple(RemoveProjectFolder(host, why, project, not occupied) for host in vacated))
    if not occupied:
        yield Stage("records", tuple(ForgetProject(host, why, project) for host in recorded))
