"""Runs a plan stage by stage, and takes back the changes of hosts that did not pass their gate."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from overweave.core.errors import ConnectionProblem, FleetError, Interrupted, OverweaveError
from overweave.core.parallel import each
from overweave.core.protocols import STEP_DONE, Record
from overweave.remote import undo
from overweave.remote.audit import FAILED, OK, ROLLED_BACK
from overweave.remote.journal import Cause, behind, causes
from overweave.remote.recent_logs import SINCE_THE_CHANGE
from overweave.remote.steps import (
    InitSwarm,
    JoinGossip,
    PassGate,
    Plan,
    ProvePairs,
    RemoveFile,
    RestartEngine,
    Stage,
    Step,
    UpgradeEngine,
)
from overweave.remote.steps.tunnel import MeshStep

from .gossip import join_gossip
from .health_gate import pass_gate
from .mesh import change_mesh
from .perform import perform
from .ran import not_started, running, start_again
from .world import Done, World


def apply(plan: Plan, world: World, done: Done | None = None, *, go_on: bool = False) -> Done:
    """Run all steps. Raises the error of the first stage in which a host failed. Later stages then don't run,
    except with ``go_on``. ``done`` is filled even if this raises.

    After an error or Ctrl-C, the changes of guarded stages are taken back on every host that has not passed
    its gate. The error says how that went.
    """
    done = Done() if done is None else done
    failed: list[OverweaveError] = []
    hosts = list(dict.fromkeys(step.host for step in plan.steps if step.host)) or list(world.writers)
    each(hosts, lambda host: _begin(host, plan, world), cancel=world.cancel).all()
    outcome = FAILED
    try:
        for stage in plan.stages:
            try:
                _run(stage, world, done)
            except Interrupted:
                raise
            except OverweaveError as e:
                if not go_on:
                    raise
                failed.append(e)
        if failed:
            failed[0].also += [f"and then: {e}" for e in failed[1:]]
            raise failed[0]
        # An earlier run may have left notes that it could not take back: they are obsolete now.
        settles_all = any(stage.guarded for stage in plan.stages) or any(
            isinstance(s, RemoveFile) for s in plan.steps
        )
        # A host that lets others into its swarm has notes, but may have no step.
        _settle(list(dict.fromkeys([*(hosts if settles_all else []), *done.unsettled])), world, done)
        _start_remaining(world, done)
        outcome = OK
    except OverweaveError as e:
        _take_back(e, world, done)
        _start_remaining(world, done)
        raise
    except KeyboardInterrupt:
        error = Interrupted("interrupted")
        world.cancel.set()
        _take_back(error, world, done)
        _start_remaining(world, done)
        raise error from None
    finally:
        with world.cancel.lifted():
            each(hosts, lambda host: world.audit.end(host, outcome), cancel=world.cancel)
    return done


def _begin(host: str, plan: Plan, world: World) -> None:
    world.audit.begin(host, plan.digest, [str(step) for step in plan.steps if step.host in (host, "")])


def _run(stage: Stage, world: World, done: Done) -> None:
    by_host: dict[str, list[Step]] = {}
    for step in stage.steps:
        by_host.setdefault(step.host, []).append(step)

    def work(host: str) -> None:
        for step in by_host[host]:
            world.cancel.check()
            world.progress(host, f"{step}: {step.why}" if step.restarts else str(step))
            started = world.clock.monotonic()
            try:
                _do(step, world, done, guarded=stage.guarded)
            except OverweaveError as e:
                e.host = e.host or host
                world.audit.step(host, str(step), FAILED, world.clock.monotonic() - started, e.message)
                raise
            world.audit.step(host, str(step), OK, world.clock.monotonic() - started)
            world.record(Record(host, str(step), world.clock.monotonic() - started, STEP_DONE))
            done.steps.append(step)

    if "" in by_host:
        work("")
    each([host for host in by_host if host], work, cancel=world.cancel).all()


def _do(step: Step, world: World, done: Done, *, guarded: bool) -> None:
    if isinstance(step, JoinGossip):
        islands = join_gossip(step.addresses, world)
        done.islands = done.islands or islands
    elif isinstance(step, PassGate):
        islands = pass_gate(step, world, {host: rans.values() for host, rans in done.ran.items()})
        for host in step.hosts:
            done.ran.pop(host, None)
        done.islands = done.islands or islands
        settled = [host for host in step.hosts if host not in step.later]
        _settle([host for host in settled if host in done.unsettled], world, done)
    elif isinstance(step, ProvePairs):
        world.prove(step.hosts)
    elif isinstance(step, MeshStep):
        for host in step.hosts:
            world.lock(host)
        if guarded:
            _note_on_all(step, world, done)
        change_mesh(step, world)
    else:
        world.lock(step.host)
        noted: Step = step
        if isinstance(step, RestartEngine | UpgradeEngine):
            # A job may have ended since the plan was made, and an earlier restart may have stopped others.
            ran = done.ran.setdefault(step.host, {})
            ran |= {outcome.name: outcome for outcome in running(world.writers[step.host], step.stops)}
            noted = replace(
                step,
                stops=tuple(undo.noted_name(outcome.name, paused=outcome.paused) for outcome in ran.values()),
            )
        if guarded:
            _note(noted, world, done)
        perform(step, world)


def _start_remaining(world: World, done: Done) -> None:
    """Start the containers that ran before an engine restarted without a gate after it."""

    def one(host: str) -> None:
        if left := start_again(host, done.ran[host].values(), world):
            world.unstarted.append(not_started(host, left))

    with world.cancel.lifted():
        outcome = each([host for host, ran in done.ran.items() if ran], one, cancel=world.cancel)
    # The run's own error already names hosts that are out of reach.
    world.unstarted.extend(e for e in outcome.errors.values() if not isinstance(e, ConnectionProblem))
    done.ran.clear()


def _note(step: Step, world: World, done: Done) -> None:
    """Note on the host how to take a step back, and set aside what it replaces."""
    writer = world.writers[step.host]
    swarm_is_new = any(isinstance(earlier, InitSwarm) for earlier in done.steps)
    if elsewhere := undo.note_elsewhere(step):
        other, other_note = elsewhere
        world.lock(other)
        done.unsettled.add(other)
        world.writers[other].do(undo.write_down(other_note))
    if note := undo.note_of(step, swarm_is_new=swarm_is_new):
        done.unsettled.add(step.host)
        writer.do(undo.write_down(note))
    if aside := undo.set_aside(step):
        put_aside, remove_later = aside
        writer.do(undo.write_down(remove_later))
        writer.do(put_aside)


def _note_on_all(step: MeshStep, world: World, done: Done) -> None:
    """As `_note`, on every host that the step changes."""

    def note(host: str) -> None:
        for one in undo.notes_on(host, step):
            done.unsettled.add(host)
            world.writers[host].do(undo.write_down(one))

    each(step.hosts, note, cancel=world.cancel).all()


def _settle(hosts: list[str], world: World, done: Done) -> None:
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


def _take_back(error: OverweaveError, world: World, done: Done) -> None:
    """Take back the changes of all unsettled hosts. The error gets the causes, and the state of the hosts."""
    hosts = [host for host in world.writers if host in done.unsettled]
    if not hosts:
        for problem in error.failures if isinstance(error, FleetError) else (error,):
            error.also += _describe(problem.host, causes(problem.message)[:2]) if problem.host else []
        return

    def one(host: str) -> None:
        world.progress(host, "take back the changes")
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
        error.also.append(f"changes taken back on {', '.join(outcome.values)}")
    for host, e in outcome.errors.items():
        error.also.append(
            f"{host} is out of reach: it takes its changes back by itself when it notices that this "
            "connection "
            "is gone, or at its next boot"
            if isinstance(e, ConnectionProblem)
            else f"NOT taken back: {e}"
        )
