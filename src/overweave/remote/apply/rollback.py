"""Writes undo records on the hosts, and later commits the changes or rolls them back."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.core.command import Change
from overweave.core.errors import ConnectionProblem, FleetError, OverweaveError
from overweave.core.parallel import each
from overweave.remote import undo
from overweave.remote.audit import FAILED, ROLLED_BACK
from overweave.remote.journal import SINCE_THE_CHANGE, Cause, causes, causes_of_error
from overweave.remote.steps.base import HostStep, MeshStep

from .fleet_context import Done, StepContext


def record_undo(step: HostStep, context: StepContext, done: Done) -> None:
    """Record on the hosts how to roll a step back, and set aside what it replaces."""
    if elsewhere := step.undo_elsewhere():
        other, its_record = elsewhere
        context.lock(other)
        done.uncommitted.add(other)
        context.do(other, undo.write_record(its_record))
    for change in undo_commands(step, done):
        context.do(step.host, change)


def undo_commands(step: HostStep, done: Done) -> list[Change]:
    """The commands of `record_undo` on the step's own host, which is uncommitted from now on."""
    changes = []
    if (record := step.undo()) and not any(map(step.undone_by, done.steps)):
        done.uncommitted.add(step.host)
        changes.append(undo.write_record(record))
    if aside := step.set_aside():
        put_aside, remove_later = aside
        changes += [undo.write_record(remove_later), put_aside]
    return changes


def record_undo_on_all(step: MeshStep, context: StepContext, done: Done) -> None:
    """As `record_undo`, on every host that the step changes."""

    def record_on(host: str) -> None:
        for one in step.undo_on(host):
            done.uncommitted.add(host)
            context.do(host, undo.write_record(one))

    context.each(step.hosts, record_on)


def commit(hosts: list[str], context: StepContext, done: Done) -> None:
    """Make the changes of these hosts permanent."""

    def forget(host: str) -> None:
        # Without the lock, these records may be another run's.
        context.lock(host)
        context.do(host, undo.forget())

    outcome = each(hosts, forget, cancel=context.cancel)
    done.uncommitted -= outcome.values.keys()
    outcome.all()


def _causes(error: OverweaveError, context: StepContext, hosts: list[str]) -> list[str]:
    """Known causes in the error itself, and in the hosts' journals since the first change."""
    logs = each(hosts, lambda host: context.writers[host].ask(SINCE_THE_CHANGE), cancel=context.cancel)
    lines = []
    for host in hosts:
        journal = logs.values[host][0].stdout if host in logs.values else ""
        lines += _describe(host, causes_of_error(error, host, journal)[:2])
    return lines


def _describe(host: str, found: Iterable[Cause]) -> list[str]:
    return [line for cause in found for line in (f"cause on {host}: {cause.text}", f"  -> {cause.remedy}")]


def roll_back(error: OverweaveError, context: StepContext, done: Done) -> None:
    """Roll back the changes of all uncommitted hosts. The error gets the causes and their state."""
    hosts = [host for host in context.writers if host in done.uncommitted]
    if not hosts:
        for problem in error.failures if isinstance(error, FleetError) else (error,):
            error.also += _describe(problem.host, causes(problem.message)[:2]) if problem.host else []
        return

    def one(host: str) -> None:
        context.progress(host, "roll back the changes")
        started = context.clock.monotonic()
        writer = context.writers[host]
        try:
            # A host that this run has lost rolls back by itself, and may be locked by another run.
            context.lock(host)
            writer.do(undo.roll_back())
        except OverweaveError as e:
            context.audit.step(host, "take back", FAILED, context.clock.monotonic() - started, e.message)
            raise
        finally:
            writer.engine.hang_up()
        context.audit.step(host, "take back", ROLLED_BACK, context.clock.monotonic() - started)

    with context.cancel.lifted() as cancelled:
        if not cancelled:
            error.also += _causes(error, context, hosts)
        outcome = each(hosts, one, cancel=context.cancel)
    if outcome.values:
        error.also.append(f"changes rolled back on {', '.join(outcome.values)}")
    for host, e in outcome.errors.items():
        error.also.append(
            f"{host} is out of reach: it rolls back its changes by itself when it notices that this "
            "connection is gone, or at its next boot"
            if isinstance(e, ConnectionProblem)
            else f"NOT rolled back: {e}"
        )
