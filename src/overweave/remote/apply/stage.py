"""Runs the steps of one stage: all hosts in parallel, each in as few round trips as its steps allow."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from itertools import takewhile
from typing import cast

from overweave.core.errors import OverweaveError
from overweave.core.grouping import group_by_key
from overweave.core.parallel import MAX_PARALLEL_HOSTS, run_parallel
from overweave.core.protocols import STEP_DONE, CallRecord, Progress, StepStart
from overweave.remote import undo
from overweave.remote.audit import FAILED, OK
from overweave.remote.steps import ProvideImage, RestartEngine, Stage, Step, UpgradeEngine
from overweave.remote.steps.base import HostStep, MeshStep
from overweave.remote.steps.files import FileStep
from overweave.remote.steps.gossip import JoinGossip, PassGate, ProvePairs

from .containers import list_running_containers
from .fleet_context import Done, StepContext
from .gossip import join_gossip
from .health_gate import pass_gate
from .rollback import commit, prepare_undo_commands, record_joint_undo, record_undo, record_undo_on_all
from .window import ConcurrencyWindow

MAX_CONCURRENT_STEPS = 4
"""On one host. Each needs a session, of which sshd allows ten."""
MAX_GROUPED_STEPS = 16
"""An undo record removes only what was made within five minutes after it, so it can't cover many more."""


def run_stage(stage: Stage, context: StepContext, done: Done) -> None:
    """Run a stage's fleet-wide steps, and then the steps of all hosts in parallel.

    Raises the errors of all hosts that failed, when the others have finished.
    """
    by_host = group_by_key((step.host, step) for step in stage.steps)
    context = replace(context, progress=_add_announced_hosts(stage, context.progress))

    def run_host_steps(host: str) -> None:
        remaining = by_host[host]
        while remaining:
            if files := _pop_leading_file_steps(remaining):
                _run_file_steps(files, context, done, guarded=stage.guarded)
                continue
            if stage.together and (group := _pop_concurrent_steps(remaining)):
                _run_concurrent_steps(group, context, done, guarded=stage.guarded)
                continue
            step = remaining.pop(0)
            if isinstance(step, ProvideImage) and (files := _pop_leading_file_steps(remaining)):
                _run_image_and_file_steps(step, files, context, done, guarded=stage.guarded)
                continue
            with _report_step(step, context, done):
                _run_step(step, context, done, guarded=stage.guarded)

    window = ConcurrencyWindow(context.clock, MAX_PARALLEL_HOSTS)

    def run_host_steps_throttled(host: str) -> None:
        with window.acquire_slot():
            run_host_steps(host)

    if "" in by_host:
        run_host_steps("")
    context.each(filter(None, by_host), run_host_steps_throttled if stage.in_turns else run_host_steps)


def _add_announced_hosts(stage: Stage, progress: Progress) -> Progress:
    """Return a callback that adds to the start of an announced step all hosts that have it in this stage."""
    hosts = group_by_key((str(step), step.host) for step in stage.steps if step.is_announced)

    def report(host: str, message: str) -> None:
        if isinstance(message, StepStart) and host in hosts.get(message.step, ()):
            message.announced_hosts = hosts[message.step]
        progress(host, message)

    return report


def _pop_leading_file_steps(steps: list[Step]) -> list[FileStep]:
    """Remove the plain file steps from the start of a list, and return them.

    A step that overrides `run` does more than change a file, so it does not count.
    """
    files = list(takewhile(lambda step: isinstance(step, FileStep) and type(step).run is FileStep.run, steps))
    del steps[: len(files)]
    return cast(list[FileStep], files)


def _pop_concurrent_steps(steps: list[Step]) -> list[HostStep]:
    """Remove the leading steps of one type from a list, and return them; none if there is only one."""

    def is_alike(step: Step) -> bool:
        # What a step sets aside is stopped, and should not wait for the other steps.
        return type(step) is type(steps[0]) and isinstance(step, HostStep) and not step.set_aside()

    if len(group := list(takewhile(is_alike, steps[:MAX_GROUPED_STEPS]))) < 2:
        return []
    del steps[: len(group)]
    return cast(list[HostStep], group)


def _run_concurrent_steps(
    steps: Sequence[HostStep], context: StepContext, done: Done, *, guarded: bool
) -> None:
    """Run independent steps of one host, with one undo record and one write to the audit log. After a
    failure no further step begins, and all have ended when this raises."""
    host, errors = steps[0].host, list[OverweaveError]()

    def run_one(index: int) -> None:
        try:
            if not errors:
                with _report_step(steps[index], context, done):
                    context.lock(host)
                    steps[index].run(context)
        except OverweaveError as e:
            errors.append(e)

    context.lock(host)
    if guarded:
        record_joint_undo(steps, context, done)
    with context.audit.batch_lines(host):
        run_parallel(range(len(steps)), run_one, cancel=context.cancel, width=MAX_CONCURRENT_STEPS)
    if errors:
        raise errors[0]


@contextmanager
def _report_step(step: Step, context: StepContext, done: Done) -> Iterator[None]:
    """Report the step that the block runs to the user, the audit log and the run's log."""
    host = step.host
    context.cancel.check()
    context.progress(host, StepStart(f"{step}: {step.why}" if step.restarts else str(step), str(step)))
    started = context.clock.monotonic()
    try:
        yield
    except OverweaveError as e:
        e.host = e.host or host
        context.audit.step(host, str(step), FAILED, context.clock.monotonic() - started, e.message)
        e.name_step(str(step))
        raise
    context.audit.step(host, str(step), OK, context.clock.monotonic() - started)
    context.record(CallRecord(host, str(step), context.clock.monotonic() - started, STEP_DONE))
    done.steps.append(step)


def _run_file_steps(steps: Sequence[FileStep], context: StepContext, done: Done, *, guarded: bool) -> None:
    """Run a host's file changes in one ssh round trip. With ``guarded``, each runs only once its rollback
    script is on disk."""
    host = steps[0].host
    context.cancel.check()
    context.lock(host)
    changes = [[*(prepare_undo_commands(step, done) if guarded else ()), step.change()] for step in steps]
    results = context.writers[host].do_all([change for step_changes in changes for change in step_changes])
    with context.audit.batch_lines(host), closing(results):
        for step, of_step in zip(steps, changes, strict=True):
            with _report_step(step, context, done):
                for _ in of_step:
                    next(results)


def _run_image_and_file_steps(
    image: ProvideImage, files: Sequence[FileStep], context: StepContext, done: Done, *, guarded: bool
) -> None:
    """Put a Docker image on a host while writing files there. With ``guarded``, rollback scripts are saved
    first.

    Both have ended when this raises, so nothing arrives while changes are rolled back.
    """
    provide = partial(image.run, context)
    write = partial(_run_file_steps, files, context, done, guarded=guarded)
    with _report_step(image, context, done):
        context.lock(image.host)
        if guarded:
            record_undo(image, context, done)
        errors = run_parallel((provide, write), lambda work: work(), cancel=context.cancel).errors
        if provide in errors:
            raise errors[provide]
    if write in errors:
        raise errors[write]


def _run_step(step: Step, context: StepContext, done: Done, *, guarded: bool) -> None:
    """Run one step of a plan according to its type. With ``guarded``, first save how to roll it back."""
    if isinstance(step, JoinGossip):
        islands = join_gossip(step.addresses, context)
        done.islands = done.islands or islands
    elif isinstance(step, PassGate):
        islands = pass_gate(
            step, context, {host: containers.values() for host, containers in done.ran.items()}
        )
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
            containers = done.ran.setdefault(step.host, {})
            containers |= {
                container.name: container
                for container in list_running_containers(context.writers[step.host], step.stops)
            }
            stops = tuple(
                undo.format_recorded_container(container.name, paused=container.paused)
                for container in containers.values()
            )
            recorded = replace(step, stops=stops)
        if guarded:
            record_undo(recorded, context, done)
        step.run(context)
