"""Follows each host in a thread of its own, so that one that hangs or boots delays no other."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

from overweave.agent.grace import GRACE_SECONDS
from overweave.agent.monitor_rounds import RETRY_SECONDS
from overweave.agent.records import Listing, Settings
from overweave.core.errors import HostKeyProblem, Interrupted, OverweaveError, SudoProblem, Unreachable
from overweave.core.model import Fleet
from overweave.core.printable import one_line
from overweave.overlay.check.agents import Agent
from overweave.overlay.session import Session
from overweave.remote.facts.host import gather_host
from overweave.remote.facts.monitor import RUN_FOLDER, UNIT_FILE
from overweave.remote.ssh.host import SshHost

from . import answers
from .board import Board, Event, Level, Sample, Source, View
from .directory import Directory

POLL_SECONDS = 2
RECONNECT_SECONDS, LONGEST_PAUSE = 7, 600
"""`ufw limit` locks out whoever connects six times in 30 s, and fail2ban whoever fails to log in often."""
BUSY_SECONDS = 10
"""How long a round waits for the listing of a host that is measuring."""
RESTART_SECONDS = 10
"""A deployment that installs, replaces or removes a monitor stops it for less."""
STABLE_SECONDS = 60
Connect = Callable[[Fleet], contextlib.AbstractContextManager[Session]]


class Watch:
    """``connect`` opens new connections to hosts that the session has lost. ``seconds`` of the monitors'
    journals are read."""

    def __init__(self, session: Session, connect: Connect, seconds: float) -> None:
        now, names = time.time(), session.wanted.names
        self.session, self.connect, self.directory = session, connect, Directory(session.wanted)
        self.followers = {name: Follower(self, name, now - seconds) for name in names}
        self._board = Board(names, now)
        self._samples: queue.Queue[Sample | Exception] = queue.Queue(10 * len(names))

    @property
    def view(self) -> View:
        return self._board.view

    @contextlib.contextmanager
    def running(self) -> Iterator[Watch]:
        for follower in self.followers.values():
            threading.Thread(target=follower.run, daemon=True).start()
        try:
            yield self
        finally:
            self.session.cancel.set()

    def advance(self) -> list[Event]:
        """Bring `view` up to date, and return the new events. Raises what a thread did not expect."""
        samples = []
        for _ in range(self._samples.qsize()):
            if isinstance(sample := self._samples.get(), Exception):
                raise sample
            samples.append(sample)
        return self._board.advance(samples, time.time())

    def report(self, sample: Sample | Exception) -> None:
        """Waits if nobody takes the samples, as when the reader of a pipe has stopped."""
        self._samples.put(sample)


class Follower:
    def __init__(self, watch: Watch, name: str, since: float) -> None:
        self._watch, self._name, self._session = watch, name, watch.session
        self._agent: Agent | None = None
        self._lock = threading.RLock()
        self._seen, self._lost = since, False

    def run(self) -> None:
        try:
            self._run()
        except Interrupted:
            pass
        except Exception as e:
            self._watch.report(e)

    def listing(self, seconds: float) -> Listing | None:
        """For the rounds of other hosts. This host's own thread reports why there is none."""
        if not self._lock.acquire(timeout=BUSY_SECONDS):
            return None
        try:
            listing, problem = self._ask("survey", seconds)
            return None if problem else Listing.decode(listing)
        except (OverweaveError, ValueError, TypeError):
            return None
        finally:
            self._lock.release()

    def _run(self) -> None:
        first, pause = True, RECONNECT_SECONDS
        while True:
            started = time.monotonic()
            try:
                with self._connected(first) as host:
                    self._follow(host)
            except Interrupted:
                raise
            except (OverweaveError, ValueError, TypeError, OverflowError) as e:
                error = e
            first, stable = False, time.monotonic() - started > STABLE_SECONDS
            if stable and not isinstance(error, OverweaveError):
                # An agent ends when it has printed its limit, or was not asked for long.
                continue
            self._lose(error)
            if isinstance(error, SudoProblem):
                # A few more wrong passwords would lock the account.
                return
            quick = stable or isinstance(error, Unreachable)
            pause = RECONNECT_SECONDS if quick else min(2 * pause, LONGEST_PAUSE)
            self._session.clock.pause(pause)

    def _lose(self, error: Exception) -> None:
        why = str(error)
        if isinstance(error, OverweaveError):
            why = f"{error.host}: {error.message}" if error.host not in ("", self._name) else error.message
        if isinstance(error, HostKeyProblem | SudoProblem):
            # The other hints are about running a task again.
            why += f": {error.hint}"
        self._lost = True
        self._watch.directory.leave(self._name)
        self._watch.report(Sample(self._name, time.time(), problem=one_line(why)))

    @contextlib.contextmanager
    def _connected(self, first: bool) -> Iterator[SshHost]:
        """Only the first connection is in the log of the run, which so has an end."""
        session, name = self._session, self._name
        with contextlib.ExitStack() as stack:
            if not first:
                session = stack.enter_context(self._watch.connect(session.wanted.only({name})))
            elif session.not_asked and name in session.not_asked.errors:
                raise session.not_asked.errors[name]
            host = stack.enter_context(contextlib.closing(session.hosts[name]))
            self._agent = Agent(self._session, host, "watch", name, UNIT_FILE, RUN_FOLDER)
            try:
                yield host
            except (ValueError, OverweaveError):
                host.check()
                raise
            finally:
                self._agent = None

    def _ask(self, name: str, *arguments: object) -> Any:
        with self._lock:
            if (agent := self._agent) is None:
                raise ValueError("the agent has ended")
            try:
                return agent.ask(name, *arguments)
            except ValueError:
                # A late answer must not be taken for that of the next request.
                agent.close()
                raise

    def _follow(self, host: SshHost) -> None:
        """Ends only with an error. A monitor may be installed or removed at any time."""
        watch, name = self._watch, self._name
        rounds, text, has_history, has_facts, running = None, "", False, False, 0.0
        while True:
            host_time, monitored, changed = self._ask("monitor")
            now, text = time.time(), text if changed is None else str(changed)
            if self._lost:
                self._lost = False
                watch.report(Sample(name, now, history=(Event(now, name, Level.NOTICE, "reconnected"),)))
            if monitored:
                skew, rounds = answers.ahead(host_time, now), None
                sample = answers.of_monitor(name, text, now, skew)
                if sample.problem != answers.NOT_RUNNING:
                    running = now
                elif now - running < RESTART_SECONDS:
                    sample = replace(sample, problem="")
                if not has_history:
                    journal, has_history = self._ask("journal", now - self._seen), True
                    sample = replace(sample, history=answers.of_journal(name, journal, now, skew))
                watch.report(sample)
            else:
                rounds, running = rounds or _Rounds(watch, name, self._ask), now
            self._seen = now
            if not has_facts and watch.directory.needed:
                has_facts = self._introduce(host, probes=not monitored)
            if rounds and has_facts:
                rounds.run_if_due()
            self._session.clock.pause(RETRY_SECONDS if rounds else POLL_SECONDS)

    def _introduce(self, host: SshHost, *, probes: bool) -> bool:
        """Give the directory the host's facts, unless its engine is down: that knows the host's address."""
        if problem := one_line(self._ask("survey", 0)[1]):
            self._watch.directory.leave(self._name)
            if probes:
                self._watch.report(Sample(self._name, time.time(), Source.WATCH, problem=problem))
            return False
        self._watch.directory.enter(gather_host(host))
        return True


class _Rounds:
    """The rounds of a host without a monitor, at a monitor's pace. The listings travel through ssh."""

    def __init__(self, watch: Watch, name: str, ask: Callable[..., Any]) -> None:
        self._watch, self._name, self._ask = watch, name, ask
        self._settings: Settings | None = None
        self._due = self._began = 0.0
        watch.directory.need()

    def run_if_due(self) -> None:
        watch, name = self._watch, self._name
        if time.monotonic() < self._due or (settings := watch.directory.settings(name)) is None:
            return
        if isinstance(settings, str):
            watch.report(Sample(name, time.time(), Source.WATCH, problem=settings))
            return
        is_new = settings != self._settings
        if is_new:
            self._ask("start", settings)
            self._settings = settings
        wanted, age = self._ask("begin")
        names = sorted(watch.followers.keys() & wanted)
        listings = watch.session.each(names, lambda other: watch.followers[other].listing(age)).all()
        measured = time.monotonic()
        host_time, state, suspects, pause = self._ask("measure", {n: it for n, it in listings.items() if it})
        self._began = measured if is_new else self._began
        self._due = time.monotonic() + pause
        # After a start every failure is a suspect again, which would look like its end.
        if not suspects or measured - self._began > GRACE_SECONDS:
            watch.report(answers.of_round(name, host_time, state, time.time()))
