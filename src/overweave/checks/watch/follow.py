"""Follows each host in a thread of its own, so that one that hangs or boots delays no other."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Concatenate, ParamSpec, TypeVar

from overweave.agent.check.grace import GRACE_SECONDS
from overweave.agent.model.probe_messages import Listing, ProbeSettings
from overweave.agent.monitor.rounds import RETRY_SECONDS
from overweave.agent.monitor.watch import WatchRequestHandler
from overweave.checks.probing.check_agents import AgentClient, NoAnswer
from overweave.core.errors import HostKeyProblem, Interrupted, OverweaveError, SudoProblem, Unreachable
from overweave.core.model import Fleet
from overweave.core.printable import to_safe_line
from overweave.fleet.session import Session
from overweave.remote.facts.host import gather_host
from overweave.remote.facts.installed.monitor import RUN_FOLDER, UNIT_FILE
from overweave.remote.ssh.host import SshHost

from . import answers
from .board import Board, Event, EventLevel, FleetView, Sample, SampleSource
from .directory import ProbeSettingsRegistry

POLL_SECONDS = 2
RECONNECT_SECONDS, MAX_RECONNECT_SECONDS = 7, 600
"""`ufw limit` locks out whoever connects six times in 30 s, and fail2ban whoever fails to log in often."""
BUSY_SECONDS = 10
"""How long a round waits for the listing of a host that is measuring."""
RESTART_SECONDS = 10
"""How long a stopped monitor is tolerated. A deployment that installs, replaces or removes one stops it for
less."""
STABLE_SECONDS = 60
P = ParamSpec("P")
Answer = TypeVar("Answer")
Connect = Callable[[Fleet], contextlib.AbstractContextManager[Session]]


class FleetWatcher:
    """Follows all hosts in threads, and combines their updates into a view of the fleet.

    - ``connect``: a function that opens new connections to hosts that the session has lost.
    - ``seconds``: how far back to read the journals of the hosts' monitor services.
    """

    def __init__(self, session: Session, connect: Connect, seconds: float) -> None:
        now, names = time.time(), session.wanted.names
        self.session, self.connect, self.directory = session, connect, ProbeSettingsRegistry(session.wanted)
        self.followers = {name: HostFollower(self, name, now - seconds) for name in names}
        self._board = Board(names, now)
        self._samples: queue.Queue[Sample | Exception] = queue.Queue(10 * len(names))

    @property
    def view(self) -> FleetView:
        """The latest snapshot of all hosts' states and events, as of the last `advance`."""
        return self._board.view

    @contextlib.contextmanager
    def running(self) -> Iterator[FleetWatcher]:
        """Follow the hosts for the duration of the block, and cancel the session at its end."""
        for follower in self.followers.values():
            threading.Thread(target=follower.run, daemon=True).start()
        try:
            yield self
        finally:
            self.session.cancel.set()

    def advance(self) -> list[Event]:
        """Bring `view` up to date, and return the new events. Re-raises an unexpected exception of a host's
        thread."""
        samples = []
        for _ in range(self._samples.qsize()):
            if isinstance(sample := self._samples.get(), Exception):
                raise sample
            samples.append(sample)
        return self._board.advance(samples, time.time())

    def report(self, sample: Sample | Exception) -> None:
        """Queue a sample, or a thread's exception, for `advance`.

        This blocks if nobody takes the samples, as when the reader of a pipe has stopped.
        """
        self._samples.put(sample)


class HostFollower:
    """Keeps a connection to one host, reconnects when it is lost, and reports the host's state."""

    def __init__(self, watch: FleetWatcher, name: str, since: float) -> None:
        """Prepare to follow the host ``name``. Its monitor's journal is read from the Unix time ``since``."""
        self._watch, self._name, self._session = watch, name, watch.session
        self._agent: AgentClient[WatchRequestHandler] | None = None
        self._lock = threading.RLock()
        self._seen, self._lost = since, False

    def run(self) -> None:
        """Follow the host until the run is cancelled. This is the body of the host's thread."""
        try:
            self._follow_with_reconnects()
        except Interrupted:
            pass
        except Exception as e:
            self._watch.report(e)

    def fetch_listing(self, seconds: float) -> Listing | None:
        """Fetch this host's containers and published ports, as probe targets for another host. ``seconds`` is
        the maximum age of a cached list.

        Return None if the list is unavailable; this host's own thread reports why.
        """
        if not self._lock.acquire(timeout=BUSY_SECONDS):
            return None
        try:
            listing, problem = self.call(WatchRequestHandler.survey, seconds)
            return None if problem else listing
        except (OverweaveError, ValueError):
            return None
        finally:
            self._lock.release()

    def _follow_with_reconnects(self) -> None:
        """Poll the host until cancelled, reporting failures and reconnecting after each. Give up after a
        sudo failure, because more wrong passwords could lock the account."""
        is_first_attempt, pause = True, RECONNECT_SECONDS
        while True:
            started = time.monotonic()
            try:
                with self._connect_with_agent(is_first_attempt) as host:
                    self._poll_host(host)
            except Interrupted:
                raise
            except (OverweaveError, ValueError, TypeError, OverflowError) as e:
                error = e
            is_first_attempt, stable = False, time.monotonic() - started > STABLE_SECONDS
            if stable and not isinstance(error, OverweaveError):
                # An agent ends when it has printed its limit, or was not asked for long.
                continue
            self._report_lost_host(error)
            if isinstance(error, SudoProblem):
                # A few more wrong passwords would lock the account.
                return
            retry_quickly = stable or isinstance(error, Unreachable)
            pause = RECONNECT_SECONDS if retry_quickly else min(2 * pause, MAX_RECONNECT_SECONDS)
            self._session.clock.pause(pause)

    def _report_lost_host(self, error: Exception) -> None:
        why = str(error)
        if isinstance(error, OverweaveError):
            why = f"{error.host}: {error.message}" if error.host not in ("", self._name) else error.message
        if isinstance(error, HostKeyProblem | SudoProblem):
            # The other hints are about running a task again.
            why += f": {error.hint}"
        self._lost = True
        self._watch.directory.leave(self._name)
        self._watch.report(Sample(self._name, time.time(), problem=to_safe_line(why)))

    @contextlib.contextmanager
    def _connect_with_agent(self, is_first_attempt: bool) -> Iterator[SshHost]:
        """Yield a connection to the host, with its agent running.

        Only the first connection is recorded in the run's log, so that the log does not grow for ever.
        """
        session, name = self._session, self._name
        with contextlib.ExitStack() as stack:
            if not is_first_attempt:
                session = stack.enter_context(self._watch.connect(session.wanted.only({name})))
            elif session.not_asked and name in session.not_asked.errors:
                raise session.not_asked.errors[name]
            host = stack.enter_context(contextlib.closing(session.hosts[name]))
            self._agent = AgentClient(self._session, host, WatchRequestHandler, name, UNIT_FILE, RUN_FOLDER)
            try:
                yield host
            except (ValueError, OverweaveError):
                host.check()
                raise
            finally:
                self._agent = None

    def call(
        self,
        request: Callable[Concatenate[WatchRequestHandler, P], Answer],
        /,
        *values: P.args,
        **keywords: P.kwargs,
    ) -> Answer:
        """Call a method of the watch program on the host, one request at a time, and return its answer.
        Raises `ValueError` if there is none, or a wrong one."""
        with self._lock:
            if (agent := self._agent) is None:
                raise ValueError("Overweave's program has ended")
            try:
                return agent.call(request, *values, **keywords)
            except NoAnswer:
                # A late answer must not be taken for that of the next request.
                agent.close()
                raise

    def _poll_host(self, host: SshHost) -> None:
        """Keep reporting the state of the host's monitor, or run probes if it has none, until an error
        occurs.

        A monitor may be installed or removed at any time.
        """
        watch, name = self._watch, self._name
        rounds, text, has_history, has_facts, last_running_time = None, "", False, False, 0.0
        while True:
            host_time, monitored, new_text = self.call(WatchRequestHandler.monitor)
            now, text = time.time(), text if new_text is None else new_text
            if self._lost:
                self._lost = False
                watch.report(Sample(name, now, history=(Event(now, name, EventLevel.NOTICE, "reconnected"),)))
            if monitored:
                skew, rounds = answers.compute_clock_skew(host_time, now), None
                sample = answers.parse_monitor_sample(name, text, now, skew)
                if sample.problem != answers.MONITOR_STOPPED_TEXT:
                    last_running_time = now
                elif now - last_running_time < RESTART_SECONDS:
                    sample = replace(sample, problem="")
                if not has_history:
                    journal = self.call(WatchRequestHandler.journal, now - self._seen)
                    has_history = True
                    sample = replace(sample, history=answers.parse_journal_events(name, journal, now, skew))
                watch.report(sample)
            else:
                rounds = rounds or _ProbeRounds(watch, name)
                last_running_time = now
            self._seen = now
            if not has_facts and watch.directory.needed:
                has_facts = self._register_host_facts(host, runs_probes=not monitored)
            if rounds and has_facts:
                rounds.run_if_due()
            self._session.clock.pause(RETRY_SECONDS if rounds else POLL_SECONDS)

    def _register_host_facts(self, host: SshHost, *, runs_probes: bool) -> bool:
        """Inspect the host, add the result to the `ProbeSettingsRegistry`, and return whether that
        succeeded.

        It fails while Docker is down, because the host's address comes from the engine. The reason is then
        reported to the watcher if ``runs_probes`` is set, which means that the host has no monitoring
        service.
        """
        if problem := to_safe_line(self.call(WatchRequestHandler.find_engine_problem)):
            self._watch.directory.leave(self._name)
            if runs_probes:
                self._watch.report(Sample(self._name, time.time(), SampleSource.WATCH, problem=problem))
            return False
        self._watch.directory.add_host_facts(gather_host(host))
        return True


class _ProbeRounds:
    """Runs periodic connectivity probes for `overweave watch` on a host without the monitoring service, as
    often as that service would. The lists of containers to probe are fetched from the other hosts over
    ssh."""

    def __init__(self, watch: FleetWatcher, name: str) -> None:
        """Prepare to probe from the host ``name``, and request all hosts' facts."""
        self._watch, self._name = watch, name
        self._follower = watch.followers[name]
        self._settings: ProbeSettings | None = None
        self._due = self._began = 0.0
        watch.directory.request_facts()

    def run_if_due(self) -> None:
        """Run one round of container probes on the host, if it is time and the settings are known, and report
        the result to the watcher."""
        watch, name = self._watch, self._name
        if time.monotonic() < self._due or (settings := watch.directory.get_settings(name)) is None:
            return
        if isinstance(settings, str):
            watch.report(Sample(name, time.time(), SampleSource.WATCH, problem=settings))
            return
        is_new = settings != self._settings
        if is_new:
            self._follower.call(WatchRequestHandler.start, settings)
            self._settings = settings
        wanted_hosts, age = self._follower.call(WatchRequestHandler.begin)
        names = sorted(watch.followers.keys() & wanted_hosts)
        listings = watch.session.each(names, lambda other: watch.followers[other].fetch_listing(age)).all()
        measured_at = time.monotonic()
        host_time, state, suspects, pause = self._follower.call(
            WatchRequestHandler.measure, {n: listing for n, listing in listings.items() if listing}
        )
        self._began = measured_at if is_new else self._began
        self._due = time.monotonic() + pause
        # After a start every failure is a suspect again, which would look like its end.
        if not suspects or measured_at - self._began > GRACE_SECONDS:
            watch.report(answers.parse_round_sample(name, host_time, state, time.time()))
