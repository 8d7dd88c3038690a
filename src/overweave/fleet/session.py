"""Open connections to all hosts of a fleet."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, TypeVar

import fabric

from overweave.core.command import query
from overweave.core.errors import ConnectionProblem, EngineSilent, Interrupted, OverweaveError, WriteInDryRun
from overweave.core.model import Fleet
from overweave.core.not_asked import (
    UnreachableHosts,
    collect_connection_errors,
    find_unresponsive_hosts,
    require_all_connected,
)
from overweave.core.parallel import CancelFlag, ParallelResults, run_parallel
from overweave.core.protocols import Activity, Progress, Recorder, discard_record
from overweave.core.stop_limit import OWN_GRACE_PERIODS, StopLimit
from overweave.core.waiting import SystemClock
from overweave.remote.audit import Audit, NullAudit, Run
from overweave.remote.clients.engine import EngineApi
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.host_lock import FleetLock
from overweave.remote.lock import ReaderTurns, hold_fleet_lock
from overweave.remote.ssh.host import SshHost
from overweave.remote.ssh.jump_hosts import JumpHosts

if TYPE_CHECKING:
    from overweave.remote.facts.host import HostFacts
    from overweave.remote.steps import Plan

K = TypeVar("K")
T = TypeVar("T")
LIVENESS_QUERY = query("true")


@dataclass
class Session:
    """The ssh connections to a fleet's hosts, and the state of one run. Change it only through its
    methods.

    - ``wanted``: the configuration from the inventory and the command line. It never changes.
    - ``found``: the latest observed state of the hosts. ``found.fleet`` adds the choices that the
      inventory left open: the backend, the hosts' roles and the tunnel's subnet. Each new inspection
      starts from it, so these choices last for the whole run.
    - ``not_asked``: the unresponsive hosts that are left out of `fleet` and ``hosts``; None if no host may
      be skipped.
    - ``hanging``: the connections to skipped hosts that ssh still reaches.
    - ``unstarted``: errors about containers that did not start again after their engine restarted.
    - ``turns``: the lock that keeps concurrent read-only runs from probing at the same time; None if this
      run has the hosts to itself.
    - ``early_facts``: waits for the hosts' facts, if `begin_gathering` has asked for them.
    - ``is_dry_run``: whether plans are refused, and all requests that would change a host.
    - ``before_plans``: what gets each plan before it is applied, and may raise to prevent that, or return
      a plan to apply instead.
    - ``admitted``: the plans that this run has begun to apply.
    - ``stop_limit``: how long the projects' containers have to stop, wherever this run stops them.
    """

    wanted: Fleet
    found: FleetFacts
    hosts: Mapping[str, SshHost]
    cancel: CancelFlag
    clock: SystemClock
    progress: Progress
    lock: FleetLock
    unstarted: list[OverweaveError] = field(default_factory=list)
    audit: Audit = field(default_factory=NullAudit)
    record: Recorder = discard_record
    not_asked: UnreachableHosts | None = None
    hanging: Mapping[str, SshHost] = field(default_factory=dict)
    turns: ReaderTurns | None = None
    early_facts: list[Callable[[], dict[str, HostFacts]]] = field(default_factory=list)
    is_dry_run: bool = False
    before_plans: list[Callable[[Plan], Plan | None]] = field(default_factory=list)
    admitted: list[Plan] = field(default_factory=list)
    stop_limit: StopLimit = OWN_GRACE_PERIODS

    @property
    def fleet(self) -> Fleet:
        return self.found.fleet

    def remember(self, facts: FleetFacts) -> FleetFacts:
        """Store these facts as the session's latest, and return them."""
        self.found = facts
        return facts

    def continue_with(self, fleet: Fleet) -> None:
        """Replace the session's fleet, its hosts and wanted settings, for the rest of the run."""
        self.found = self.found.with_fleet(fleet)

    def with_fleet(self, fleet: Fleet) -> Session:
        """Return a second session on the same connections, for other settings or for some of the hosts."""
        connected_hosts = {**self.hosts, **self.hanging}
        return replace(
            self, found=self.found.with_fleet(fleet), hosts={n: connected_hosts[n] for n in fleet.names}
        )

    def admit(self, plan: Plan) -> Plan:
        """Return a plan that may be applied. Raises `WriteInDryRun`, or what `before_plans` raise."""
        if self.is_dry_run:
            raise WriteInDryRun(str(next(iter(plan.steps), "apply a plan")))
        for call in self.before_plans:
            plan = call(plan) or plan
        self.admitted.append(plan)
        return plan

    @contextlib.contextmanager
    def preceding_each_plan(self, call: Callable[[Plan], Plan | None]) -> Iterator[None]:
        """Pass each plan to ``call`` before it is applied during the block, also by `with_fleet` sessions."""
        self.before_plans.append(call)
        try:
            yield
        finally:
            self.before_plans.remove(call)

    def each(self, items: Iterable[K], work: Callable[[K], T]) -> ParallelResults[K, T]:
        """Run ``work`` for all items in parallel, as `parallel.run_parallel` does. Ctrl-C in this run cancels
        it."""
        return run_parallel(items, work, cancel=self.cancel)

    def read_only(self, work: Callable[[], T]) -> T:
        """Run read-only ``work`` and return its result.

        If hosts stop answering meanwhile, it is repeated without them, unless all hosts are needed.
        """
        while True:
            try:
                return work()
            except Interrupted:
                raise
            except OverweaveError as e:
                lost = self._find_lost_hosts(e) if self.not_asked is not None else {}
                if not lost or len(lost) == len(self.hosts):
                    raise
                for name, error in lost.items():
                    self.progress(name, f"does not answer any more: {error.message}")
                self.leave_out(lost)

    def leave_out(self, errors: Mapping[str, OverweaveError]) -> None:
        """Continue without these unreachable hosts, and record the error of each."""
        assert self.not_asked is not None
        addresses = {h.name: (h.access.address, h.advertise) for h in self.fleet.hosts if h.name in errors}
        self.not_asked = self.not_asked.with_more_hosts(errors, addresses)
        hanging = {name: self.hosts[name] for name, e in errors.items() if isinstance(e, EngineSilent)}
        self.hanging = {**self.hanging, **hanging}
        self.hosts = {name: host for name, host in self.hosts.items() if name not in errors}
        self.continue_with(self.fleet.only(self.hosts))

    def require_remaining_hosts(self) -> UnreachableHosts:
        """Treat the loss of any further host as an error, and return the unreachable hosts skipped so far.
        Call this before changing the remaining hosts."""
        skipped, self.not_asked, self.hanging = self.not_asked or UnreachableHosts(), None, {}
        self.continue_with(replace(self.fleet, skip_unreachable=True))
        return skipped

    def explain(self, errors: Mapping[str, OverweaveError]) -> None:
        """Replace the recorded errors of hosts that are left out with more specific ones."""
        if self.not_asked:
            self.not_asked = replace(self.not_asked, errors={**self.not_asked.errors, **errors})

    def miss_servers(self, addresses: Collection[str]) -> None:
        """Record the addresses of control-plane servers that belong to no reachable host."""
        if self.not_asked:
            self.not_asked = self.not_asked.with_store_servers(addresses)

    def _find_lost_hosts(self, error: OverweaveError) -> dict[str, OverweaveError]:
        """Return the hosts that have stopped responding, each with its error: those that ``error`` names, and
        those that fail a liveness check now.

        The check is needed because an error about the store may come from a lost host that runs it.
        """
        named = {
            name: problem for name, problem in find_unresponsive_hosts(error).items() if name in self.hosts
        }
        others = [name for name in self.hosts if name not in named]
        outcome = self.each(others, lambda name: self.hosts[name].ask(LIVENESS_QUERY))
        return named | {
            n: problem for n, problem in outcome.errors.items() if isinstance(problem, ConnectionProblem)
        }

    @contextlib.contextmanager
    def locked(self, run: Run, wait_seconds: float, *, changes: bool = True) -> Iterator[None]:
        """Lock all hosts for ``run`` during the block, and record its changes in their audit logs.

        Pass ``changes=False`` for a read-only run: it takes shared locks, and does not roll back the
        unfinished changes of a crashed run. Raises `Locked`, which names the holder, if the locks are not
        free within ``wait_seconds``.
        """
        with hold_fleet_lock(
            self.hosts,
            run,
            wait_seconds=wait_seconds,
            clock=self.clock,
            cancel=self.cancel,
            progress=self.progress,
            changes=changes,
        ) as self.lock:
            self.audit = Audit(self.hosts, run, cancel=self.cancel, warn=self.progress)
            yield

    def take_turns(self, run: Run) -> None:
        """Enable the lock behind `Session.turn`, so that concurrent read-only runs don't probe the same hosts
        at once."""
        self.turns = ReaderTurns(run, self.clock, self.cancel, self.progress)

    def turn(self) -> contextlib.AbstractContextManager[None]:
        """Return a context manager that holds an exclusive lock against other read-only runs on these hosts.

        Use it for work that binds fixed ports, loads the network, or starts or removes temporary containers.
        """
        return self.turns.take(self.hosts) if self.turns else contextlib.nullcontext()

    def wait_for_ever(self) -> None:
        """Wait until Ctrl-C, or until a connection is lost (`ConnectionProblem`)."""
        while True:
            self.clock.pause(1)
            for host in self.hosts.values():
                host.check()


@contextlib.contextmanager
def connect(
    fleet: Fleet,
    config: fabric.Config,
    *,
    progress: Progress = lambda host, what: None,
    accept_new_host_keys: bool = False,
    record: Recorder = discard_record,
    skip_unreachable: bool = False,
    offers_skipping: bool = False,
    meanwhile: Callable[[], object] = lambda: None,
    is_dry_run: bool = False,
    stop_limit: StopLimit = OWN_GRACE_PERIODS,
) -> Iterator[Session]:
    """Connect to all hosts by ssh in parallel, yield a `Session`, and close the connections afterwards.

    Raises `FleetError` with the reason for each unreachable host. With ``skip_unreachable``, such hosts
    are left out of the session instead, provided that at least one host is reachable. If the task
    ``offers_skipping``, the error names that option. ``meanwhile`` is called while the hosts answer.
    """
    cancel = CancelFlag(lambda what: progress("", what))
    ssh_hosts: dict[str, SshHost] = {}
    jump_hosts = JumpHosts()

    def connect_host(name: str) -> None:
        ssh_hosts[name] = SshHost(
            fleet.host(name),
            config.clone(),
            cancel=cancel,
            engine_over=partial(EngineApi, is_dry_run=is_dry_run),
            jump_hosts=jump_hosts,
            accept_new_host_keys=accept_new_host_keys,
            record=record,
            is_dry_run=is_dry_run,
        )
        ssh_hosts[name].open()

    count = len(fleet.hosts)
    progress("", Activity(f"connecting to {count} host{'s' if count > 1 else ''}"))
    try:
        # Nothing runs on the hosts yet, so an interrupt need not wait.
        outcome = run_parallel(
            fleet.names, connect_host, cancel=cancel, ending_seconds=0, meanwhile=meanwhile
        )
        clock = SystemClock(cancel)
        hosts = {name: ssh_hosts[name] for name in fleet.names if name in ssh_hosts}
        session = Session(
            fleet,
            FleetFacts(fleet, {}),
            hosts,
            cancel,
            clock,
            progress,
            FleetLock(clock),
            record=record,
            not_asked=UnreachableHosts(fleet.names) if skip_unreachable else None,
            is_dry_run=is_dry_run,
            stop_limit=stop_limit,
        )
        if skip_unreachable:
            session.leave_out(collect_connection_errors(outcome))
        else:
            require_all_connected(outcome, offers_skipping=offers_skipping)
        yield session
    finally:
        # In parallel, because each takes up to 0.1 s: paramiko's threads check that often if they should end.
        run_parallel(ssh_hosts, lambda name: ssh_hosts[name].close(), cancel=cancel)
        jump_hosts.close()
