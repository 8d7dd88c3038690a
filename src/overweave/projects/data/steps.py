"""The steps that copy a project's data, and that record where it is."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import field
from pathlib import Path

from overweave.agent.model.data_keys import (
    parse_key,
)
from overweave.agent.model.placement import OWN, Placement, RecordFields, is_anonymous
from overweave.agent.project.copies import remove_copy
from overweave.agent.project.data import (
    leave_data,
    measure_data,
    receive_data,
    renew_place,
    require_room,
    seal_data,
    send_data,
)
from overweave.agent.project.frames import ANSWER, NEED
from overweave.agent.project.records import update_record
from overweave.agent.project.restore import restore_backup
from overweave.core.frozen import frozen
from overweave.core.protocols import Activity
from overweave.projects.reading.local_files import LocalFile
from overweave.projects.steps.base import ProjectStep, explain_failure
from overweave.projects.survey.facts import survey_host
from overweave.remote.steps.context import StepContext

from .copies import describe_data
from .memory import make_place
from .plan import Move


@frozen
class CheckRoom(ProjectStep):
    moves: Sequence[Move]
    paths: Mapping[str, RecordFields]
    """The ``folder`` and ``pins`` of each host, which may not be recorded yet."""

    def __str__(self) -> str:
        return "check that the data fits"

    def run(self, context: StepContext) -> None:
        sizes = {
            move.key: self.project.call(
                context, move.source, measure_data, key=move.source_key, paths=self.paths[move.source]
            )
            for move in self.moves
        }
        with explain_failure("nothing was stopped. Make room there; `overweave data` lists outdated copies"):
            self._call(context, require_room, sizes=sizes, paths=self.paths[self.host])


@frozen
class CopyData(ProjectStep):
    """``labels`` are those of a new volume, if the source's don't fit."""

    move: Move
    labels: Mapping[str, str] | None

    def __str__(self) -> str:
        move = self.move
        into = f" into {describe_data(move.key)}" if move.key != move.source_key else ""
        return f"copy and verify {describe_data(move.source_key)} from {move.source}{into}"

    def run(self, context: StepContext) -> None:
        move, project = self.move, self.project
        with (
            explain_failure(f"the data is whole on {move.source}"),
            project.open(context, move.source, send_data, key=move.source_key) as sender,
            project.open(context, self.host, receive_data, key=move.key, labels=self.labels) as receiver,
        ):
            receiver.send(NEED, head := sender.expect(NEED))
            receiver.send_streams([sender.read_chunks()], describe_data(move.source_key), head["size"])
            context.progress(self.host, Activity("comparing the copy with its source"))
            receiver.send(ANSWER, sent := sender.receive_answer())
            receiver.receive_answer()
        project.call(context, move.source, seal_data, key=move.source_key, seal=sent["seal"])


@frozen
class RenewPlace(ProjectStep):
    key: str
    sets_aside: bool

    def __str__(self) -> str:
        if self.sets_aside:
            return f"start {describe_data(self.key)} afresh, and set aside what it has"
        return f"use the data that is in {describe_data(self.key)}"

    def run(self, context: StepContext) -> None:
        self._call(context, renew_place, key=self.key, sets_aside=self.sets_aside)


@frozen
class RestoreBackup(ProjectStep):
    """Give a file of this machine to a shell command in a service that nobody can reach. ``keys`` are those
    of its data."""

    service: str
    backup: Path
    command: str = field(repr=False)
    keys: Sequence[str]
    seconds: float

    def __str__(self) -> str:
        return f"start {self.service} without any network, and restore {self.backup}"

    def run(self, context: StepContext) -> None:
        size = self.backup.stat().st_size
        with self.project.open(
            context, self.host, restore_backup, self.service, self.command, size, self.keys, self.seconds
        ) as request:
            request.expect(NEED)
            request.send_streams([LocalFile(self.backup, "").read_chunks()], str(self.backup), size)
            request.expect(ANSWER)


@frozen
class LeaveData(ProjectStep):
    keys: Sequence[str]

    def __str__(self) -> str:
        return f"mark {', '.join(map(describe_data, self.keys))} as outdated"

    def run(self, context: StepContext) -> None:
        self._call(context, leave_data, keys=self.keys)


@frozen
class RememberData(ProjectStep):
    """Give all hosts the ``settled`` placement, with the volumes that images have declared on the
    ``starting`` hosts, unless that is the ``recorded`` one. ``images`` has each service's."""

    recorded: Placement = field(repr=False)
    settled: Placement = field(repr=False)
    starting: Sequence[str]
    images: Mapping[str, str]

    def __str__(self) -> str:
        return f"tell all hosts where the data of {self.project.name} is"

    def run(self, context: StepContext) -> None:
        placement = deepcopy(self.settled)
        surveys = context.each(self.starting, lambda host: survey_host(context, host)[self.project.name])
        for host, state in surveys.items():
            for key in (
                key for key, mark in state.record["data"].items() if mark == OWN and is_anonymous(key)
            ):
                name, target = parse_key(key).anonymous_mount
                if (
                    name in self.images
                    and host in placement["services"][name]
                    and key not in self.settled["data"]
                ):
                    place = placement["data"].setdefault(key, make_place([(name, target)], self.images[name]))
                    place["hosts"] = sorted([*place["hosts"], host])
        if placement != self.recorded:
            placement |= {"serial": placement["serial"] + 1, "written": time.time()}
            fields = RecordFields(placement=placement)
            context.each(
                context.writers, lambda h: self.project.call(context, h, update_record, fields=fields)
            )


@frozen
class RemoveCopy(ProjectStep):
    destructive = True

    key: str
    path: str
    fingerprint: str

    def __str__(self) -> str:
        return f"remove {self.path}"

    def run(self, context: StepContext) -> None:
        self._call(context, remove_copy, key=self.key, path=self.path, fingerprint=self.fingerprint)
