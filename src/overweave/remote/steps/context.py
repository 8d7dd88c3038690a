"""The context in which steps run: access to the hosts and the store, and helpers for waiting and retrying."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar

from overweave.core.command import Change, CommandResult
from overweave.core.errors import DeadlineExceeded, EngineError, OverweaveError
from overweave.core.model import Store
from overweave.core.parallel import CancelFlag, run_parallel
from overweave.core.protocols import Clock, Engine, Progress, Recorder, Writer, discard_record
from overweave.core.stop_limit import OWN_GRACE_PERIODS, StopLimit
from overweave.core.store_protocols import KeyValue
from overweave.core.waiting import wait_until
from overweave.remote.audit import Audit, NullAudit

from .election import ELECTION_MESSAGE, ELECTION_SECONDS, is_election_error

if TYPE_CHECKING:
    from .plan import Plan

K = TypeVar("K")
V = TypeVar("V")
MIN_ATTEMPTS = 3
RETRY_SECONDS = 5.0
MISSING_NETWORK_ERROR = re.compile(r"network \S+ not found")


@dataclass
class StepContext:
    """The host connections, cluster store clients and callbacks that a plan's steps use while they run.

    - ``writers``: the connection to each host, by name.
    - ``store``: a client that reaches the cluster store through any host that runs it.
    - ``agent``: returns a store client that goes through a given host. If None, ``store`` is used instead.
    - ``lock``: raises if this run has lost the lock of a given host.
    - ``prove``: tests container connectivity between every two of the given hosts, and raises on a
      failure.
    - ``logs``: the shell command that shows the store's log on a host.
    - ``unstarted``: collects the non-fatal errors about containers that stayed down after a Docker
      restart.
    - ``admit``: returns the plan that may run, before its first step, or raises.
    - ``is_dry_run``: whether requests that would change a host are refused.
    - ``stop_limit``: how long the projects' containers have to stop.
    """

    writers: Mapping[str, Writer]
    store: KeyValue
    clock: Clock
    cancel: CancelFlag
    progress: Progress
    audit: Audit = field(default_factory=NullAudit)
    lock: Callable[[str], None] = lambda host: None
    prove: Callable[[Sequence[str]], None] = lambda hosts: None
    agent: Callable[[str], KeyValue] | None = None
    logs: str = Store().logs
    unstarted: list[OverweaveError] = field(default_factory=list)
    record: Recorder = discard_record
    admit: Callable[[Plan], Plan] = lambda plan: plan
    is_dry_run: bool = False
    stop_limit: StopLimit = OWN_GRACE_PERIODS

    def do(self, host: str, change: Change) -> CommandResult:
        """Run a changing command on a host. Raises `CommandFailed` if it fails."""
        return self.writers[host].do(change)

    def each(self, items: Iterable[K], work: Callable[[K], V]) -> dict[K, V]:
        """Call ``work`` for all items in parallel, and return the results by item. Raises the errors of all
        that failed, when the others have finished."""
        return run_parallel(items, work, cancel=self.cancel).all()

    def wait(
        self, condition: Callable[[], V | None], seconds: float, what: str = "", hint: str = "", **pace: float
    ) -> V:
        """Poll ``condition`` until it returns a true value, and return that value.

        Raises `DeadlineExceeded` with ``what`` and ``hint`` after ``seconds``. ``pace`` takes the
        ``interval`` and ``longest`` of `wait_until`.
        """
        return wait_until(condition, what=what, seconds=seconds, clock=self.clock, host="", hint=hint, **pace)

    def wait_out(self, problem: Callable[[], str], seconds: float, hint: str, **pace: float) -> None:
        """Poll ``problem``, which describes what is still wrong, until it returns "". After ``seconds``,
        raise `DeadlineExceeded` with its last text and ``hint``. ``pace`` sets the polling intervals."""
        last_problem = ""

        def is_resolved() -> bool:
            """Check for the problem again, remember its description, and return whether it is gone."""
            nonlocal last_problem
            return not (last_problem := problem())

        try:
            self.wait(is_resolved, seconds, "", "", **pace)
        except DeadlineExceeded as e:
            raise DeadlineExceeded(last_problem or e.message, hint=hint) from e

    def outlast_election(self, request: Callable[[], V], *, done: str = "") -> V | None:
        """Return the result of a request to a swarm, repeating it while the managers elect a leader.

        A request that seems to have failed may still take effect. ``done`` is a part of the error by which
        a repetition shows that; the result is then None.
        """
        result: V | None = None
        is_repeated = False

        def try_request() -> bool:
            nonlocal result, is_repeated
            try:
                result = request()
            except EngineError as e:
                if is_repeated and done and done in e.message:
                    return True
                if is_election_error(e) and not is_repeated:
                    self.progress(e.host, ELECTION_MESSAGE)
                is_repeated = True
                raise
            return True

        self.wait_despite(is_election_error, try_request, ELECTION_SECONDS, interval=1.0)
        return result

    def retry(self, act: Callable[[], object], *, also: Sequence[str] = (), done: str = "") -> None:
        """Call ``act``, and retry after a Docker engine error that has status 500 or contains one of the
        texts in ``also``. Raise the error once `RETRY_SECONDS` have passed and at least three tries have
        failed. Each try waits through a leader election: see `outlast_election`, also for ``done``.

        Retrying helps in these cases:

        - An engine with a thread stuck in a deleted namespace reaches its cluster store only on some
          tries. The module `anchor` describes this Docker bug.
        - A swarm engine gives up with "context deadline exceeded" if no manager attaches a container
          within 20 s, as happens with a newly promoted manager on a busy machine.
        - Joining the gossip may hang for 30 s, which can fail two of those 20 s tries. Hence the minimum
          of three.
        - When that hang ends, the engine cleans up after the first try, and may remove its copy of the
          network under the second. So a missing network is temporary, too, except at the first try.
        """
        tries = 0

        def count_and_attempt() -> bool:
            """Count one more try, run the action, and return True unless it raises."""
            nonlocal tries
            tries += 1
            self.outlast_election(act, done=done)
            return True

        def is_temporary(error: EngineError) -> bool:
            if is_election_error(error):
                return False  # It has had its time.
            if tries > 1 and MISSING_NETWORK_ERROR.search(error.message):
                return True
            return error.status == 500 or any(words in error.message for words in also)

        while True:
            try:
                return self.wait_despite(is_temporary, count_and_attempt, RETRY_SECONDS, interval=0.2)
            except EngineError as e:
                if tries >= MIN_ATTEMPTS or not is_temporary(e):
                    raise

    def wait_despite(
        self,
        temporary: Callable[[EngineError], bool],
        condition: Callable[[], bool],
        seconds: float,
        what: str = "",
        hint: str = "",
        interval: float = 0.05,
    ) -> None:
        """Poll ``condition`` as `wait` does, ignoring the engine errors for which ``temporary`` is true. Such
        an error is raised only if the last try ends with it."""
        error: EngineError | None = None

        def is_condition_met() -> bool:
            """Evaluate the condition. A temporary engine error is remembered, and counts as False."""
            nonlocal error
            try:
                error = None
                return condition()
            except EngineError as e:
                if not temporary(e):
                    raise
                error = e
                return False

        try:
            self.wait(is_condition_met, seconds, what, hint, interval=interval)
        except DeadlineExceeded as e:
            raise error or e from None

    def engine(self, host: str) -> Engine:
        """Return the client of a host's Docker engine."""
        return self.writers[host].engine

    def at(self, host: str = "") -> KeyValue:
        """Return a client that reaches the store through the given host, or through any."""
        return self.agent(host) if host and self.agent else self.store
