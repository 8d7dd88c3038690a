"""Runs the steps of one stage: all hosts in parallel, each in as few round trips as its steps allow."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from itertools import takewhile
from typing import cast

from overweave.core.errors import OverweaveError
from overweave.core.grouping import grouped
from overweave.core.parallel import WIDTH, each
from overweave.core.protocols import STEP_DONE, Record
from overweave.remote import undo
from overweave.remote.audit import FAILED, OK
from overweave.remote.steps import ProvideImage, RestartEngine, Stage, Step, UpgradeEngine
from overweave.remote.steps.base import MeshStep
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.gossip import JoinGossip, PassGate, ProvePairs

from .containers import running
from .fleet_context import Done, StepContext
from .gossip import join_gossip
from .health_gate import pass_gate
from .rollback import commit, record_undo, record_undo_on_all, undo_commands
from .window import Window


def run_stage(stage: Stage, context: StepContext, done: Done) -> None:
    """Raises the errors of all hosts that failed, when the others have finished."""
    by_host = grouped((step.host, step) for step in stage.steps)

    def work(host: str) -> None:
        left = by_host[host]
        while left:
            if files := _take_files(left):
                _change_files(files, context, done, guarded=stage.guarded)
                continue
            step = left.pop(0)
            if isinstance(step, ProvideImage) and (files := _take_files(left)):
                _provide_beside(step, files, context, done, guarded=stage.guarded)
                continue
            with _reported(step, context, done):
                _do(step, context, done, guarded=stage.guarded)

    window = Window(context.clock, WIDTH)

    def work_in_turn(host: str) -> None:
        with window.turn():
            work(host)

    if "" in by_host:
        work("")
    context.each(filter(None, by_host), work_in_turn if stage.in_turns else work)


def _take_files(steps: list[Step]) -> list[FileStep]:
    """Remove the steps on files from the start of a list. One with its own `run` does more than that."""
    files = list(takewhile(lambda step: isinstance(step, FileStep) and type(step).run is FileStep.run, steps))
    del steps[: len(files)]
    return cast(list[FileStep], files)


@contextmanager
def _reported(step: Step, context: StepContext, done: Done) -> Iterator[None]:
    """Report the step that the block runs to the user, the audit log and the run's log."""
    host = step.host
    context.cancel.check()
    context.progress(host, f"{step}: {step.why}" if step.restarts else str(step))
    started = context.clock.monotonic()
    try:
        yield
    except OverweaveError as e:
        e.host = e.host or host
        context.audit.step(host, str(step), FAILED, context.clock.monotonic() - started, e.message)
        raise
    context.audit.step(host, str(step), OK, context.clock.monotonic() - started)
    context.record(Record(host, str(step), context.clock.monotonic() - started, STEP_DONE))
    done.steps.append(step)


def _change_files(steps: Sequence[FileStep], context: StepContext, done: Done, *, guarded: bool) -> None:
    """One round trip for all steps. Each still runs only when its undo record is on the disk."""
    host = steps[0].host
    context.cancel.check()
    context.lock(host)
    changes = [[*(undo_commands(step, done) if guarded else ()), step.change()] for step in steps]
    results = context.writers[host].do_all([change for of_step in changes for change in of_step])
    with context.audit.together(host), closing(results):
        for step, of_step in zip(steps, changes, strict=True):
            with _reported(step, context, done):
                for _ in of_step:
                    next(results)


def _provide_beside(
    image: ProvideImage, files: Sequence[FileStep], context: StepContext, done: Done, *, guarded: bool
) -> None:
    """Both have ended when this raises, so nothing arrives while changes are rolled back."""
    provide = partial(image.run, context)
    write = partial(_change_files, files, context, done, guarded=guarded)
    with _reported(image, context, done):
        context.lock(image.host)
        if guarded:
            record_undo(image, context, done)
        errors = each((provide, write), lambda work: work(), cancel=context.cancel).errors
        if provide in errors:
            raise errors[provide]
    if write in errors:
        raise errors[write]


def _do(step: Step, context: StepContext, done: Done, *, guarded: bool) -> None:
    if isinstance(step, JoinGossip):
        islands = join_gossip(step.addresses, context)
        done.islands = done.islands or islands
    elif isinstance(step, PassGate):
        islands = pass_gate(step, context, {host: ran.values() for host, ran in done.ran.items()})
        for host in step.hosts:
            done.ran.pop(host, None)
        done.islands = done.islands or islands
        passed = [host for host in step.hosts if host in done.uncommitted and host not in step.later]
        commit(passed, context, done)
    elif isinstance(step, ProvePairs):
        context.prove(step.hosts)
    elif isinstance(step, MeshStep):
        for host in step.hosts:
            context.lock(host)
        if guarded:
            record_undo_on_all(step, context, done)
        step.run(context)
    else:
        context.lock(step.host)
        recorded = step
        if isinstance(step, RestartEngine | UpgradeEngine):
            # A job may have ended since the plan was made, and an earlier restart may have stopped others.
            ran = done.ran.setdefault(step.host, {})
            ran |= {one.name: one for one in running(context.writers[step.host], step.stops)}
            stops = tuple(undo.recorded_name(one.name, paused=one.paused) for one in ran.values())
            recorded = replace(step, stops=stops)
        if guarded:
            record_undo(recorded, context, done)
        step.run(context)
