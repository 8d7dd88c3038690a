"""Writes the notes of `undo` on the hosts, and later has them carried out or forgotten."""

from __future__ import annotations

from collections.abc import Iterable

from overweave.core.command import Change
from overweave.core.errors import ConnectionProblem, FleetError, OverweaveError
from overweave.core.parallel import each
from overweave.remote import undo
from overweave.remote.audit import FAILED, ROLLED_BACK
from overweave.remote.journal import Cause, behind, causes
from overweave.remote.recent_logs import SINCE_THE_CHANGE
from overweave.remote.steps.base import HostStep, MeshStep

from .world import Done, World


def note(step: HostStep, world: World, done: Done) -> None:
    """Note on the hosts how to take a step back, and set aside what it replaces."""
    if elsewhere := step.undo_elsewhere():
        other, other_note = elsewhere
        world.lock(other)
        done.unsettled.add(other)
        world.writers[other].do(undo.write_down(other_note))
    for change in noting(step, done):
        world.writers[step.host].do(change)


def noting(step: HostStep, done: Done) -> list[Change]:
    """The commands of `note` on the step's own host, which is unsettled from now on."""
    changes = []
    if (way_back := step.undo()) and not any(map(step.undone_by, done.steps)):
        done.unsettled.add(step.host)
        changes.append(undo.write_down(way_back))
    if aside := step.set_aside():
        put_aside, remove_later = aside
        changes += [undo.write_down(remove_later), put_aside]
    return changes


def note_on_all(step: MeshStep, world: World, done: Done) -> None:
    """As `note`, on every host that the step changes."""

    def note_on(host: str) -> None:
        for one in step.undo_on(host):
            done.unsettled.add(host)
            world.writers[host].do(undo.write_down(one))

    each(step.hosts, note_on, cancel=world.cancel).all()


def settle(hosts: list[str], world: World, done: Done) -> None:
    """Make the changes of these hosts permanent."""

    def forget(host: str) -> None:
        # Without the lock, these notes may be another run's.
        world.lock(host)
        world.writers[host].do(undo.forget())

    outcome = each(hosts, forget, cancel=world.cancel)
    for host in outcome.values:
        done.unsettled.discard(host)
    outcome.all()


def _causes(error: OverweaveError, world: World, hosts: list[str]) -> list[str]:
    """Known causes in the error itself, and in the hosts' journals since the first change."""
    logs = each(hosts, lambda host: world.writers[host].ask(SINCE_THE_CHANGE), cancel=world.cancel)
    lines = []
    for host in hosts:
        journal = logs.values[host][0].stdout if host in logs.values else ""
        lines += _describe(host, behind(error, host, journal)[:2])
    return lines


def _describe(host: str, found: Iterable[Cause]) -> list[str]:
    return [line for cause in found for line in (f"cause on {host}: {cause.text}", f"  -> {cause.remedy}")]


def take_back(error: OverweaveError, world: World, done: Done) -> None:
    """Take back the changes of all unsettled hosts. The error gets the causes, and the state of the hosts."""
    hosts = [host for host in world.writers if host in done.unsettled]
    if not hosts:
        for problem in error.failures if isinstance(error, FleetError) else (error,):
            error.also += _describe(problem.host, causes(problem.message)[:2]) if problem.host else []
        return

    def one(host: str) -> None:
        world.progress(host, "roll back the changes")
        started = world.clock.monotonic()
        writer = world.writers[host]
        try:
            # A host that this run has lost takes its changes back by itself, and may be locked by another
            # run.
            world.lock(host)
            writer.do(undo.take_back())
        except OverweaveError as e:
            world.audit.step(host, "take back", FAILED, world.clock.monotonic() - started, e.message)
            raise
        finally:
            writer.engine.hang_up()
        world.audit.step(host, "take back", ROLLED_BACK, world.clock.monotonic() - started)

    with world.cancel.lifted() as cancelled:
        if not cancelled:
            error.also += _causes(error, world, hosts)
        outcome = each(hosts, one, cancel=world.cancel)
    if outcome.values:
        error.also.append(f"changes rolled back on {', '.join(outcome.values)}")
    for host, e in outcome.errors.items():
        error.also.append(
            f"{host} is out of reach: it rolls back its changes by itself when it notices that this "
            "connection "
            "is gone, or at its next boot"
            if isinstance(e, ConnectionProblem)
            else f"NOT rolled back: {e}"
        )
