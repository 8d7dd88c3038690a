"""The fleet lock: a change has its hosts to itself, readers share them, and a dead run keeps nobody out.

On every host a program holds a kernel lock (flock) while the run's ssh connection lives and its heartbeat
arrives. A run that is killed frees the lock at once; if its machine loses power, the lock is free after
`HEARTBEAT_TIMEOUT_SECONDS`. Before anybody else gets the lock, the program rolls back the changes that the
run has not committed (see `undo`). The next run waits for that, and for an engine restart that the dead run
has begun.

Readers take turns at a second lock, for work in which they would disturb each other.
"""

from __future__ import annotations

import contextlib
import json
import math
import threading
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from random import uniform

from overweave.core.errors import DeadlineExceeded, Refused
from overweave.core.grouping import group_by_key
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import Clock, Progress, Writer
from overweave.core.waiting import wait_until

from .audit import Run
from .audit import now as utc_now
from .host_lock import HEARTBEAT_SECONDS, FleetLock, LockHolder, LockMode, LockRequest, request_host_lock

READER_WAIT_SECONDS = 120.0
"""How long a change waits for readers, unless it is told to wait longer."""


class Locked(Refused):
    """Another run has the lock of some hosts."""


def hold_fleet_lock(
    writers: Mapping[str, Writer],
    run: Run,
    *,
    wait_seconds: float,
    clock: Clock,
    cancel: CancelFlag,
    progress: Progress,
    changes: bool = True,
) -> contextlib.AbstractContextManager[FleetLock]:
    """Return a context that locks all hosts against other Overweave runs, or fails without locking any.

    - ``wait_seconds``: how long to wait for another run that is changing the hosts.
    - ``changes``: if True, take exclusive locks. Active read-only runs get at least `READER_WAIT_SECONDS`
      to finish, and new ones are kept out. If False, take shared locks, and warn about a dead run's
      unfinished changes instead of rolling them back.

    Raises `Locked`, which says who holds the locks, from where, since when and for what. Raises `Refused`
    if two hosts are the same machine, since this run would wait for itself.
    """
    mode = LockMode.CHANGE if changes else LockMode.READ
    return _hold_locks(LockRequest(writers, run, mode, cancel, progress), wait_seconds, clock)


@dataclass
class ReaderTurns:
    """A lock that lets only one read-only Overweave run at a time test the network between hosts or run
    temporary containers on them. ``taken`` is whether this run holds it now."""

    run: Run
    clock: Clock
    cancel: CancelFlag
    progress: Progress
    taken: bool = False

    @contextlib.contextmanager
    def take(self, writers: Mapping[str, Writer]) -> Iterator[None]:
        """Hold the exclusive measurement lock on these hosts for the block, waiting as long as another run
        holds it on any of them. Blocks may be nested."""
        if self.taken:
            yield
            return
        with _hold_locks(
            LockRequest(writers, self.run, LockMode.TURN, self.cancel, self.progress), math.inf, self.clock
        ):
            self.taken = True
            try:
                yield
            finally:
                self.taken = False


@contextlib.contextmanager
def _hold_locks(request: LockRequest, wait_seconds: float, clock: Clock) -> Iterator[FleetLock]:
    """Acquire all locks, retrying for ``wait_seconds``, and keep them alive until the block ends."""
    fleet_lock = FleetLock(clock, shared=request.mode is LockMode.READ)
    deadline = clock.monotonic() + wait_seconds
    refused: list[Locked] = []

    def try_acquire() -> bool:
        """Try once to lock all hosts. If any is taken, release the others, pause for a random time, and
        return False."""
        refused[:] = _acquire_locks(
            fleet_lock, request, until=max(deadline, clock.monotonic() + READER_WAIT_SECONDS)
        )
        if not refused:
            return True
        fleet_lock.release(request.progress)
        if wait_seconds and request.mode is not LockMode.TURN:
            request.show_wait(f"waiting for the lock: {refused[0].message}")
        # Two runs that wait for each other's hosts must not try in step.
        clock.pause(uniform(0.05, 0.3))  # noqa: S311
        return False

    with _keep_locks_alive(fleet_lock):
        try:
            try:
                wait_until(try_acquire, what="", seconds=wait_seconds, clock=clock)
            except DeadlineExceeded:
                raise refused[0] from None
            yield fleet_lock
        finally:
            fleet_lock.release(request.progress)


@contextlib.contextmanager
def _keep_locks_alive(fleet_lock: FleetLock) -> Iterator[None]:
    """Send heartbeats to all locked hosts from a background thread during the block.

    Acquire the locks inside the block, so that the first locks don't expire while a slow host is still
    answering.
    """
    ended = threading.Event()

    def run_heartbeat_loop() -> None:
        while not ended.wait(HEARTBEAT_SECONDS):
            fleet_lock.send_heartbeats()

    thread = threading.Thread(target=run_heartbeat_loop, name="overweave-lock", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def _acquire_locks(fleet_lock: FleetLock, request: LockRequest, *, until: float) -> list[Locked]:
    """Try to lock all hosts, and return one error per competing run that holds any of the locks. ``until``
    is the monotonic deadline for waiting on read-only runs.

    One host is locked before the rest, so that two competing runs can't each get a part of the hosts.
    """
    writers, run = request.writers, request.run
    names = sorted(writers, key=lambda name: (writers[name].host.access.address, name))
    # The same time on all hosts, so that others see one run.
    since = utc_now().strftime("%Y-%m-%d %H:%M:%S UTC")

    def lock_host(name: str) -> LockHolder | None:
        """Try to lock one host. Return None on success, else the run that holds its lock."""
        holder_json = json.dumps(
            {"who": run.who, "since": since, "task": run.task, "run": run.id, "host": name}
        )
        # Whoever waited for a turn while it had one could deadlock with a run that has another first host.
        waits = request.mode is not LockMode.TURN or name == names[0]
        return request_host_lock(fleet_lock, request, name, holder_json, until=until if waits else -math.inf)

    def lock_hosts(group: Iterable[str]) -> dict[str, LockHolder]:
        """Try to lock a group of hosts in parallel, and return the holders of those that are already
        locked."""
        answers = run_parallel(group, lock_host, cancel=request.cancel).all()
        return {name: holder for name, holder in answers.items() if holder is not None}

    holders: dict[str, LockHolder] = {}
    for group in (names[:1], names[1:]):
        holders = lock_hosts(group)
        if holders and fleet_lock.streams:
            # A host takes the lock before it records for whom, so two questions at once to one machine may
            # get the record of an earlier run. By now, all records are written.
            holders = lock_hosts(holders)
        if holders:
            break
    _refuse_duplicate_hosts(writers, holders, run)
    hosts_by_holder = group_by_key((holder.words, name) for name, holder in holders.items())
    return [
        Locked(
            f"{', '.join(hosts)} in use: {holder}",
            hint="--wait-lock SECONDS waits for that run; the lock ends with it, even if its machine dies",
        )
        for holder, hosts in hosts_by_holder.items()
    ]


def _refuse_duplicate_hosts(names: Iterable[str], holders: Mapping[str, LockHolder], run: Run) -> None:
    """Raise `Refused` if this run itself holds the lock of a host under another name."""
    locked_as = {name: holder.host for name, holder in holders.items() if holder.run == run.id}
    if locked_as:
        first = next(iter(locked_as.values()))
        aliases = [name for name in names if first in (name, locked_as.get(name))]
        raise Refused(f"{' and '.join(aliases)} are one machine", hint="leave one of them out")
