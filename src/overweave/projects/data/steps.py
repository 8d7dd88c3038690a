"""The steps that prepare and clear the places of a project's data, and that record where it is."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from copy import deepcopy
from dataclasses import field
from functools import partial
from pathlib import Path

from overweave.agent.model.data_keys import (
    describe_data,
    parse_key,
)
from overweave.agent.model.mount_paths import is_anonymous
from overweave.agent.model.placement import OWN, Placement, RecordFields
from overweave.agent.project.base.frames import ANSWER, NEED
from overweave.agent.project.base.records import update_record
from overweave.agent.project.data.copies import remove_copy
from overweave.agent.project.data.disks import forget_disk
from overweave.agent.project.data.placing import leave_data, renew_place
from overweave.agent.project.data.rescues import remove_rescue
from overweave.agent.project.data.room import clear_way, require_room
from overweave.agent.project.data.volumes import replace_volume
from overweave.agent.project.services.restore import restore_backup
from overweave.core.frozen import frozen
from overweave.projects.backups.check import require_backup
from overweave.projects.reading.local_files import LocalFile
from overweave.projects.steps.base import ProjectStep, explain_failure
from overweave.projects.survey.facts import survey_host
from overweave.remote.steps.context import StepContext

from .copying import MoveStep
from .memory import make_place
from .plan import VolumeChange
from .room import Landing


@frozen
class CheckRoom(ProjectStep):
    """``sizes`` has the `Landing.growth` by key, and ``paths`` are the host's `HostState.paths`."""

    sizes: Mapping[str, int]
    paths: RecordFields

    def __str__(self) -> str:
        return "check that the data fits"

    def run(self, context: StepContext) -> None:
        with explain_failure("nothing was stopped. Make room there; `overweave data` lists outdated copies"):
            self._call(context, require_room, sizes=dict(self.sizes), paths=self.paths)


@frozen
class ClearWay(MoveStep):
    landing: Landing

    def __str__(self) -> str:
        data = describe_data(self.move.key)
        if self.landing.base:
            return f"make the old copy of {data} the base of the new one"
        return f"keep any unfinished copy of the former data in {data} apart"

    def run(self, context: StepContext) -> None:
        landing, labels = self.landing, self._find_labels(context)
        with explain_failure("nothing was stopped. Run the same command again"):
            self._call(
                context,
                clear_way,
                self.move.key,
                labels,
                landing.generation,
                landing.base,
                self.paths[self.host],
            )


@frozen
class ForgetDisk(ProjectStep):
    destructive = True

    point: str

    def __str__(self) -> str:
        return f"give up the disk at {self.point} for {self.project.name}"

    def run(self, context: StepContext) -> None:
        self._call(context, forget_disk, point=self.point)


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
class ReplaceVolume(ProjectStep):
    change: VolumeChange = field(repr=False)

    def __str__(self) -> str:
        return f"make the volume {self.change.name} anew, and keep what it has"

    def run(self, context: StepContext) -> None:
        self._call(context, replace_volume, self.change.name, self.change.source, self.change.wanted)


@frozen
class RestoreBackup(ProjectStep):
    """Give a file of this machine to a shell command in a service that nobody can reach. ``keys`` are those
    of its data."""

    service: str
    backup: Path
    command: str = field(repr=False)
    keys: Sequence[str]
    seconds: float
    skips_check: bool
    is_announced = True

    def __str__(self) -> str:
        return f"start {self.service} without any network, and restore {self.backup}"

    def run(self, context: StepContext) -> None:
        # A nightly job may have written it anew since the plan. Only then is it read again.
        show = partial(context.progress, "")
        require_backup(str(self.backup), self.command, skip_check=self.skips_check, show=show)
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


@frozen
class RemoveRescue(ProjectStep):
    destructive = True

    volume: str
    path: str

    def __str__(self) -> str:
        return f"remove {self.path}"

    def run(self, context: StepContext) -> None:
        self._call(context, remove_rescue, self.volume)
