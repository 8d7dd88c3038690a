"""The steps that copy data between two hosts, through this machine."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping, Sequence
from dataclasses import field
from functools import partial
from typing import Any, cast

from overweave.agent.model.data_keys import describe_data
from overweave.agent.model.placement import RecordFields
from overweave.agent.project.base.frames import COPIED, DATA, END
from overweave.agent.project.data.archives import receive_archive, send_archive
from overweave.agent.project.data.holes import fetch_sparse_files, serve_sparse_files
from overweave.agent.project.data.placing import prepare_copy, read_labels, seal_data
from overweave.agent.project.data.sync import (
    BY_CONTENTS,
    BY_TIMES,
    WITHOUT_BASE,
    PassSettings,
    fetch_changes,
    serve_changes,
)
from overweave.agent.project.data.verification import (
    GIVE_UP,
    REMOVE,
    REPORT,
    RESEND,
    SourceDescription,
    accept_copy,
    describe_source,
    place_copy,
    send_entries,
    treat_differences,
)
from overweave.core.errors import Interrupted, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.parallel import run_parallel, start_in_background
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity
from overweave.core.wording import format_size
from overweave.projects.steps.base import ProjectStep, explain_failure
from overweave.projects.survey.remote import Answer, CopyProgress, Request
from overweave.remote.steps.context import StepContext

from .plan import Move
from .transfers import Transfer

SHORT_PASS_SECONDS, MAX_PASSES = 3, 6
MIN_GAIN = 0.3
"""A pass that is not so much shorter than the one before shows that the service writes as fast as we copy."""
FURTHER_TRIES = ((RESEND, BY_TIMES), (REMOVE, WITHOUT_BASE))
"""What becomes of the files that differ after the stop, and the pass that follows."""


@frozen
class MoveStep(ProjectStep):
    """A step of a move, which is listed under its target.

    ``labels`` are those of a new volume, if the source's don't fit. ``paths`` has both hosts'
    `HostState.paths`.
    """

    move: Move
    transfer: Transfer
    labels: Mapping[str, str] | None
    paths: Mapping[str, RecordFields] = field(repr=False)

    @property
    def _data(self) -> str:
        return describe_data(self.move.source_key)

    @property
    def _way(self) -> str:
        into = f" into {describe_data(self.move.key)}" if self.move.key != self.move.source_key else ""
        return f"from {self.move.source}{into}"

    def _find_labels(self, context: StepContext) -> Mapping[str, str]:
        if self.labels is None:
            return self.project.call(context, self.move.source, read_labels, self.move.source_key)
        return self.labels

    def _prepare_copy(self, context: StepContext) -> bool:
        return self._call(
            context, prepare_copy, self.move.key, self._find_labels(context), self.paths[self.host]
        )

    def _run_pass(self, context: StepContext, method: str, size: int = 0, *, is_in_use: bool = True) -> None:
        """Update the unfinished copy. ``size`` is about what the pass has to go through, if that is known."""
        move, transfer, project = self.move, self.transfer, self.project
        large_files = self._copy_sparse_files(context, trusts_times=method != BY_CONTENTS)
        # If one of them has changed again, rsync would read all its holes.
        skipped = large_files if is_in_use else []
        settings = PassSettings(
            size=transfer.size,
            is_small=transfer.is_small,
            negotiates=transfer.negotiates,
            keeps_labels=transfer.keeps_labels,
        )
        progress = CopyProgress(context, self.host, self._data, size, has_base=method != BY_TIMES)
        with (
            project.open(
                context, move.source, serve_changes, move.source_key, self.paths[move.source]
            ) as server,
            project.open(context, self.host, fetch_changes, move.key, method, settings, skipped) as client,
        ):
            _relay_requests(context, client, server, progress)

    def _copy_sparse_files(self, context: StepContext, *, trusts_times: bool) -> list[str]:
        """Update the files that have holes or reserved space, and return the names of the large ones."""
        move, project = self.move, self.project
        with (
            project.open(
                context, move.source, serve_sparse_files, move.source_key, self.paths[move.source]
            ) as server,
            project.open(context, self.host, fetch_sparse_files, move.key, trusts_times) as client,
        ):
            return _relay_requests(context, client, server, CopyProgress(context, self.host, self._data))


def _relay_requests(
    context: StepContext, one: Request[Answer], other: Request[Any], progress: CopyProgress
) -> Answer:
    """Give each request the other's data until both have answered, and return the answer of the first."""
    errors: list[OverweaveError] = []
    unreached: set[Request[Any]] = set()
    ended: set[Request[Any]] = set()

    def deliver(receiver: Request[Any], kind: str, data: bytes = b"") -> None:
        unreached.add(receiver)
        if receiver.send(kind, data):
            unreached.discard(receiver)

    def forward(pair: tuple[Request[Any], Request[Any]]) -> Any:
        sender, receiver = pair
        try:
            while (frame := sender.receive())[0] in (DATA, COPIED):
                if frame[0] == DATA:
                    deliver(receiver, *frame)
                else:
                    with contextlib.suppress(ValueError):
                        progress.show(int(frame[1]))
            ended.add(sender)
            deliver(receiver, END)
            return sender.receive_answer()
        except OverweaveError as e:
            # The other direction would wait for ever. Its error is only a consequence.
            errors.append(e)
            sender.abort()
            receiver.abort()

    answers = run_parallel(((one, other), (other, one)), forward, cancel=context.cancel).values
    if errors:
        interruptions = [error for error in errors if isinstance(error, Interrupted)]
        # A request that ends its stream in order reads all that it is sent. If it has missed some, its
        # connection is lost, although rsync's complaint of the early end may have come first.
        losses = [request.make_broken_error() for request in (one, other) if request in ended & unreached]
        raise [*interruptions, *losses, *errors][0]
    return cast("Answer", answers[one, other])


@frozen
class CopyAhead(MoveStep):
    is_announced = True

    def __str__(self) -> str:
        return f"copy {self._data} ({format_size(self.transfer.size)}) {self._way} while it is in use"

    def run(self, context: StepContext) -> None:
        with explain_failure("nothing was stopped. The same command goes on with the copy"):
            has_base = self._prepare_copy(context)
            # Times prove nothing of an old copy, or of one that has been through a power loss.
            self._run_pass(context, BY_CONTENTS if has_base else BY_TIMES, self.transfer.size)


@frozen
class CatchUp(MoveStep):
    """Repeat the copy for as long as that makes the rest smaller."""

    is_announced = True

    def __str__(self) -> str:
        return f"copy what has changed meanwhile in {self._data}"

    def run(self, context: StepContext) -> None:
        former = math.inf
        with explain_failure("nothing was stopped. The same command goes on with the copy"):
            # The run has since replaced the target's record, by which `data` finds the copy.
            self._prepare_copy(context)
            for _ in range(MAX_PASSES):
                began = context.clock.monotonic()
                self._run_pass(context, BY_TIMES)
                seconds = context.clock.monotonic() - began
                if seconds < SHORT_PASS_SECONDS or seconds > (1 - MIN_GAIN) * former:
                    return
                former = seconds


@frozen
class CopyData(MoveStep):
    """Complete the copy of data that nobody writes to any more, compare all of it with its source, and put it
    in its place."""

    is_announced = True

    def __str__(self) -> str:
        if self.transfer.carrier:
            return f"verify {self._data}, which comes {self._way} with {self.transfer.carrier}"
        if self.transfer.without_rsync:
            return f"copy and verify {self._data} ({format_size(self.transfer.size)}) {self._way}"
        return f"copy and verify the rest of {self._data} {self._way}"

    def run(self, context: StepContext) -> None:
        move = self.move
        with explain_failure(f"the data is whole on {move.source}"):
            if self.transfer.carrier:
                source = self._describe_source(context)
                if parts := self._call(context, accept_copy, move.key, source):
                    self._treat_differences(context, parts, REPORT)
            else:
                source = self._finish_copy(context)
            self.project.call(context, move.source, seal_data, move.source_key, source["seal"])

    def _describe_source(self, context: StepContext) -> SourceDescription:
        return self.project.call(context, self.move.source, describe_source, self.move.source_key)

    def _finish_copy(self, context: StepContext) -> SourceDescription:
        """Copy by the files' times while the source reads all its bytes. So a change that no time shows,
        as through mmap, fails the comparison, and the next pass takes those files."""
        await_source = start_in_background(partial(self._describe_source, context))
        if self.transfer.without_rsync:
            self._copy_archive(context)
            # tar leaves out the space that is reserved in a sparse file.
            self._copy_sparse_files(context, trusts_times=False)
        else:
            self._run_pass(context, BY_TIMES, is_in_use=False)
        source = await_source()
        tries = [] if self.transfer.without_rsync else list(FURTHER_TRIES)
        context.progress(self.host, Activity("comparing the copy with its source"))
        while parts := self._call(context, place_copy, self.move.key, self.transfer.name, source):
            remedy, method = tries.pop(0) if tries else (GIVE_UP, "")
            difference = self._treat_differences(context, parts, remedy)
            context.progress(self.host, f"copying again: {to_safe_line(difference)}")
            self._run_pass(context, method, is_in_use=False)
        return source

    def _treat_differences(self, context: StepContext, parts: Sequence[int], remedy: str) -> str:
        """Return the first difference between the copy and its source, or fail with it if the ``remedy``
        allows no further try."""
        move, project, name = self.move, self.project, self.transfer.name
        with (
            project.open(context, move.source, send_entries, move.source_key, parts) as server,
            project.open(context, self.host, treat_differences, move.key, name, parts, remedy) as client,
        ):
            return _relay_requests(context, client, server, CopyProgress(context, self.host, self._data))

    def _copy_archive(self, context: StepContext) -> None:
        move, project, labels = self.move, self.project, self._find_labels(context)
        with (
            project.open(context, move.source, send_archive, move.source_key) as sender,
            project.open(context, self.host, receive_archive, move.key, labels) as receiver,
        ):
            receiver.send_streams([sender.read_chunks()], self._data, self.transfer.size)
            sender.receive_answer()
            receiver.receive_answer()
