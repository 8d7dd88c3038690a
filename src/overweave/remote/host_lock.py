"""Asks one host for its lock, and keeps the locks that a run has got. See `lock`."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial

from overweave.agent.model.labels import LOCK_PATH
from overweave.core.command import change_script, query_script
from overweave.core.errors import ConnectionProblem, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.parallel import CancelFlag
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Clock, Progress, Stream, Writer
from overweave.core.render import read_bundled_script

from .audit import Run
from .facts.system.disks import RUN_FULL_HINT
from .ssh.silence import SILENCE_SECONDS
from .undo import ROLLBACK_ARGV

HEARTBEAT_SECONDS = 3.0
HEARTBEAT_TIMEOUT_SECONDS = 20
NOTICE_SECONDS = 5.0
"""After so long without an answer, the run says what it waits for."""
ROLLBACK_SECONDS = 180.0
"""How long a host may take to undo the changes of a dead run, before it gives the lock."""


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
class LockRequest:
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


def request_host_lock(
    fleet_lock: FleetLock, request: LockRequest, name: str, holder_json: str, *, until: float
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
    # Only the exclusive lock changes a host: it rolls back what a dead run has left.
    make_script = change_script if mode is LockMode.CHANGE else query_script
    stream = request.writers[name].start(make_script(program, *arguments))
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
