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
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from random import uniform

from overweave.agent.model import records
from overweave.core.command import Change, CommandResult, change_script
from overweave.core.errors import CommandFailed, ConnectionProblem, DeadlineExceeded, OverweaveError, Refused
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Clock, Progress, Stream, Writer
from overweave.core.render import read_bundled_script
from overweave.core.waiting import wait_until

from .audit import Run
from .audit import now as utc_now
from .facts.system.disks import RUN_FULL_HINT
from .ssh.silence import SILENCE_SECONDS
from .undo import ROLLBACK_ARGV

LOCK_PATH = records.LOCK_PATH
HEARTBEAT_SECONDS = 3.0
HEARTBEAT_TIMEOUT_SECONDS = 20
NOTICE_SECONDS = 5.0
"""After so long without an answer, the run says what it waits for."""
ROLLBACK_SECONDS = 180.0
"""How long a host may take to undo the changes of a dead run, before it gives the lock."""
READER_WAIT_SECONDS = 120.0
"""How long a change waits for readers, unless it is told to wait longer."""
_RESTART_WRAPPER_SCRIPT = """\
marker=$1
shift
[ ! -d "${marker%/*}" ] || exec flock -s -o "$marker" "$@"
exec "$@"
"""


def run_with_restart_lock(writer: Writer, change: Change) -> CommandResult:
    """Run a command that stops or restarts Docker, while holding a file lock on the host.

    The command goes on if this run dies. The lock then makes the next run wait for its end, because facts
    gathered during a restart are outdated at once.
    """
    try:
        return writer.do(
            change_script(_RESTART_WRAPPER_SCRIPT, f"{LOCK_PATH}.restart", *change.words, stdin=change.stdin)
        )
    except CommandFailed as e:
        raise CommandFailed(str(change), e.status, e.output, host=e.host) from e


class Locked(Refused):
    """Another run has the lock of some hosts."""


class LockMode(StrEnum):
    """The kind of lock that an Overweave run takes on a host.

    - ``CHANGE``: exclusive, for a run that changes the host.
    - ``READ``: shared among read-only runs.
    - ``TURN``: a separate exclusive lock, so that read-only runs test the network one at a time.
    """

    CHANGE = "change"
    READ = "read"
    TURN = "turn"


@frozen
class LockHolder:
    """The Overweave run that holds a host's lock.

    - ``words``: a description of the run for the user.
    - ``run``: the run's ID; "" if it does not report one.
    - ``host``: the name by which that run knows the host; "" if it does not report one.
    """

    words: str
    run: str = ""
    host: str = ""


@dataclass
class FleetLock:
    """The locks that this Overweave run holds on the hosts.

    - ``shared``: whether other runs that only read may hold the locks, too.
    - ``streams``: by host, the stream to the remote program that holds the lock.
    - ``heard``: by host, the monotonic time at which that program last answered.
    """

    clock: Clock
    shared: bool = False
    streams: dict[str, Stream] = field(default_factory=dict)
    heard: dict[str, float] = field(default_factory=dict)

    def check(self, host: str) -> None:
        """Check that this run still holds a host's lock. Raises `ConnectionProblem` if the lock may be
        lost."""
        if host not in self.streams:
            return
        self._poll_heartbeat_reply(host)
        if self.clock.monotonic() - self.heard[host] > HEARTBEAT_TIMEOUT_SECONDS - 2 * HEARTBEAT_SECONDS:
            raise ConnectionProblem(
                "this run has lost its lock on the host: their connection was silent for too long",
                host=host,
                hint="run the same command again",
            )

    def add(self, host: str, stream: Stream) -> None:
        """Register a lock that was just acquired, with the stream to the program that holds it."""
        stream.settimeout(0)
        self.heard[host] = self.clock.monotonic()
        self.streams[host] = stream

    def send_heartbeats(self) -> None:
        """Tell every host that this run is alive, and note which of them answer."""
        for host, stream in list(self.streams.items()):
            # No error of paramiko may stop the beats to the other hosts. `check` reports the lost lock.
            with contextlib.suppress(Exception):
                stream.sendall(b"b")
            self._poll_heartbeat_reply(host)

    def _poll_heartbeat_reply(self, host: str) -> None:
        """Record whether a host has answered the heartbeats, without blocking."""
        try:
            alive = self.streams[host].recv(4096)
        except (TimeoutError, BlockingIOError):
            return
        except Exception:  # of any kind: the host no longer holds the lock for us
            alive = b""
        self.heard[host] = self.clock.monotonic() if alive else float("-inf")

    def release(self, progress: Progress) -> None:
        """Release all locks, and wait until they are free for the next run.

        A host that still has changes to roll back does so on its own, and frees the lock after that.
        """
        for stream in self.streams.values():
            with contextlib.suppress(OSError, EOFError):
                stream.settimeout(1)
                stream.sendall(b"q")
        deadline = self.clock.monotonic() + SILENCE_SECONDS
        for host, stream in self.streams.items():
            notice = partial(progress, host, "waiting for the host to release its lock")
            with contextlib.suppress(OSError, EOFError):
                while _receive_with_timeout(stream, self.clock, deadline - self.clock.monotonic(), notice):
                    pass
            stream.close()
        self.streams.clear()


@frozen
class _LockRequest:
    """A run's request for the locks of some hosts. ``shown`` has the waiting messages that were already
    printed."""

    writers: Mapping[str, Writer]
    run: Run
    mode: LockMode
    cancel: CancelFlag
    progress: Progress
    shown: set[str] = field(default_factory=set)

    def show_wait(self, message: str) -> None:
        """Tell the user what the run waits for, once per message."""
        if message not in self.shown:
            self.shown.add(message)
            self.progress("", message)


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
    return _hold_locks(_LockRequest(writers, run, mode, cancel, progress), wait_seconds, clock)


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
            _LockRequest(writers, self.run, LockMode.TURN, self.cancel, self.progress), math.inf, self.clock
        ):
            self.taken = True
            try:
                yield
            finally:
                self.taken = False


@contextlib.contextmanager
def _hold_locks(request: _LockRequest, wait_seconds: float, clock: Clock) -> Iterator[FleetLock]:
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


def _acquire_locks(fleet_lock: FleetLock, request: _LockRequest, *, until: float) -> list[Locked]:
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
        return _request_host_lock(fleet_lock, request, name, holder_json, until=until if waits else -math.inf)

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


PROGRESS_BY_STATUS = {
    "ending": "a run that died is still rolling back its changes",
    "restart": "a run that died is still restarting the engine",
    "slow": "warning: the engine restart of a run that died has not ended; see `journalctl -u docker`",
    "back": "rolling back the unfinished changes of a run that died",
    "stuck": "warning: some changes of a run that died could not be rolled back; the next run tries again",
    "left": "warning: a run that died left unfinished changes; the next deployment rolls them back first",
}
DEFAULT_WAIT = ("answer whether another run has locked it", SILENCE_SECONDS)
WAIT_BY_STATUS = {
    "back": ("roll back the changes of a run that died", ROLLBACK_SECONDS),
    "ending": ("finish the rollback", ROLLBACK_SECONDS),
    "restart": ("finish the restart", ROLLBACK_SECONDS),
}
"""What the host is doing after a status line, and how long that may take. Other lines use `DEFAULT_WAIT`."""
WAIT_REASON_BY_MODE = {LockMode.CHANGE: "a read-only run to end", LockMode.TURN: "another run's measurement"}


def _request_host_lock(
    fleet_lock: FleetLock, request: _LockRequest, name: str, holder_json: str, *, until: float
) -> LockHolder | None:
    """Try to lock the host ``name`` and add it to ``fleet_lock``. Return None on success, or else the run
    that holds the lock.

    ``holder_json`` describes this run to competing runs. ``until`` is the monotonic deadline for waiting
    on read-only runs.
    """
    mode, progress, cancel = request.mode, request.progress, request.cancel
    path, roll_back = (f"{LOCK_PATH}.turn", ()) if mode is LockMode.TURN else (LOCK_PATH, ROLLBACK_ARGV)
    arguments = (path, holder_json, str(HEARTBEAT_TIMEOUT_SECONDS), mode.value, request.run.id, *roll_back)
    program = read_bundled_script("remote/came-from.sh") + read_bundled_script("remote/hold-lock.sh")
    stream = request.writers[name].start(change_script(program, *arguments))
    stream.settimeout(1)
    line, received = "", b""
    try:
        while True:
            task, seconds = WAIT_BY_STATUS.get(line, DEFAULT_WAIT)
            notice = partial(progress, name, f"waiting for the host to {task}")
            # Only the beginning of a line counts if the program ends or says too much.
            while b"\n" not in received and len(received) <= 4096:
                if not (chunk := _receive_with_timeout(stream, fleet_lock.clock, seconds, notice, cancel)):
                    break
                received += chunk
            first, _, received = received.partition(b"\n")
            line = first.decode(errors="replace")
            status, _, rest = line.strip().partition(" ")
            if line in PROGRESS_BY_STATUS:
                progress(name, PROGRESS_BY_STATUS[line])
            elif status == "wait" and mode in WAIT_REASON_BY_MODE:
                # The record is empty for a moment between two holders.
                if rest:
                    request.show_wait(f"waiting for {WAIT_REASON_BY_MODE[mode]}: {_parse_holder(rest).words}")
                if fleet_lock.clock.monotonic() >= until:
                    break
                stream.sendall(b"b")
            else:
                break
    except BaseException as e:
        stream.close()
        if isinstance(e, OSError):
            raise OverweaveError(
                f"the host does not {task}: {e}",
                host=name,
                hint="log in with `ssh`: does it hang, or is its disk full? Then run the same command again",
            ) from e
        raise
    if status == "held":
        fleet_lock.add(name, stream)
        return None
    stream.close()
    if status in ("busy", "wait"):
        return _parse_holder(rest)
    if status == "full":
        raise OverweaveError("the host can't be locked: /run is full", host=name, hint=RUN_FULL_HINT)
    raise OverweaveError(
        f"the host can't be locked: `flock` on {LOCK_PATH} failed",
        host=name,
        hint="install util-linux (flock) and coreutils (timeout), and check that /run is writable",
    )


def _receive_with_timeout(
    stream: Stream, clock: Clock, seconds: float, notice: Callable[[], None], cancel: CancelFlag | None = None
) -> bytes:
    """Return the next bytes from a host, or b"" at the end of the stream. ``notice`` is called once if the
    host takes long. Raises `TimeoutError` after ``seconds``."""
    started = clock.monotonic()
    noticed = False
    while True:
        if cancel:
            cancel.check()
        with contextlib.suppress(TimeoutError):
            return stream.recv(4096)
        waited = clock.monotonic() - started
        if waited >= seconds:
            raise TimeoutError(f"no answer for {seconds:g} s")
        if waited >= NOTICE_SECONDS and not noticed:
            noticed = True
            notice()


def _parse_holder(text: str) -> LockHolder:
    """Parse who holds a lock from an address followed by JSON, as in ``10.0.0.5 {"who": …}``. The text is
    untrusted: another run wrote it."""
    address, _, rest = text.partition(" ")
    try:
        holder = json.loads(rest)
        who, since, task = (to_safe_line(holder[key], 100) for key in ("who", "since", "task"))
        # Earlier versions don't say these.
        run, host = (str(holder.get(key, "")) for key in ("run", "host"))
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return LockHolder("by an unknown run")
    return LockHolder(f"{task} by {who} from {to_safe_line(address, 50)} since {since}", run, host)
