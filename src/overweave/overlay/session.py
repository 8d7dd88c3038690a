"""Open connections to all hosts of a fleet."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import TypeVar

import fabric

from overweave.core.command import query
from overweave.core.errors import (
    ConnectionProblem,
    EngineSilent,
    Interrupted,
    OverweaveError,
    Refused,
)
from overweave.core.model import Fleet
from overweave.core.not_asked import NotAsked, all_needed, unanswered, unreached
from overweave.core.parallel import Cancel, each
from overweave.core.protocols import Progress, Recorder, Stream, unrecorded
from overweave.core.store_protocols import ClusterStore, EtcdStore, KeyValue
from overweave.core.waiting import SystemClock
from overweave.remote.audit import Audit, Run, Silent
from overweave.remote.certificates import Authority, Issuer
from overweave.remote.clients import etcd as etcd_http
from overweave.remote.clients.engine import EngineApi
from overweave.remote.clients.tls import TlsStream
from overweave.remote.facts.credentials import Credentials
from overweave.remote.lock import FleetLock, hold
from overweave.remote.ssh.host import SshHost
from overweave.remote.ssh.jump_hosts import JumpHosts

T = TypeVar("T")
IS_THERE = query("true")


@dataclass
class Session:
    """Open connections to all hosts of a fleet, and what `look` has learnt from them.

    `look` marks the hosts of the store, or the managers, in ``fleet``. It sets ``running_on`` to a host on
    which the store runs, ``credentials`` to those that the hosts have or will get, and ``issuer`` to the
    issuer of their certificates. ``taking_over``: the authority that replaces the current one. ``not_asked``:
    the hosts that don't answer, and are left out of ``fleet`` and ``hosts``; None if all hosts are needed.
    ``hanging``: those of them that ssh still reaches. ``unstarted``: see `World`.
    """

    fleet: Fleet
    hosts: Mapping[str, SshHost]
    cancel: Cancel
    clock: SystemClock
    progress: Progress
    lock: FleetLock
    running_on: str = ""
    credentials: Credentials | None = None
    issuer: Issuer | None = None
    taking_over: Authority | None = None
    unstarted: list[OverweaveError] = field(default_factory=list)
    audit: Audit = field(default_factory=Silent)
    record: Recorder = unrecorded
    not_asked: NotAsked | None = None
    hanging: dict[str, SshHost] = field(default_factory=dict)

    def look(self, work: Callable[[], T]) -> T:
        """The result of work that only looks. If hosts stop answering meanwhile, it is repeated without them,
        unless all are needed."""
        while True:
            try:
                return work()
            except Interrupted:
                raise
            except OverweaveError as e:
                lost = self._lost(e) if self.not_asked is not None else {}
                if not lost or len(lost) == len(self.hosts):
                    raise
                for name, error in lost.items():
                    self.progress(name, f"does not answer any more: {error.message}")
                self.leave_out(lost)

    def leave_out(self, errors: Mapping[str, OverweaveError]) -> None:
        """Go on without these hosts, and note why."""
        assert self.not_asked is not None
        addresses = {h.name: (h.access.address, h.advertise) for h in self.fleet.hosts if h.name in errors}
        self.not_asked = self.not_asked.without(errors, addresses)
        self.hanging |= {name: self.hosts[name] for name, e in errors.items() if isinstance(e, EngineSilent)}
        self.hosts = {name: host for name, host in self.hosts.items() if name not in errors}
        self.fleet = replace(self.fleet, hosts=tuple(h for h in self.fleet.hosts if h.name not in errors))

    def _lost(self, error: OverweaveError) -> dict[str, OverweaveError]:
        """Hosts that an error names as silent, and hosts that don't answer now. One of these may run a store
        that does not answer."""
        named = {name: problem for name, problem in unanswered(error).items() if name in self.hosts}
        others = [name for name in self.hosts if name not in named]
        now = each(others, lambda name: self.hosts[name].ask(IS_THERE), cancel=self.cancel)
        return named | {
            n: problem for n, problem in now.errors.items() if isinstance(problem, ConnectionProblem)
        }

    @contextlib.contextmanager
    def locked(self, run: Run, wait_seconds: float, *, changes: bool = True) -> Iterator[None]:
        """Hold the locks of all hosts, and note changes in their audit logs.

        ``changes`` is false for a run that only looks, which does not undo what a dead run has left. Raises
        `Locked`, which names the holder, if the locks are not free within ``wait_seconds``.
        """
        with hold(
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

    def wait_for_ever(self) -> None:
        """Wait until Ctrl-C, or until a connection is lost (`ConnectionProblem`)."""
        while True:
            self.clock.pause(1)
            for host in self.hosts.values():
                host.check()

    @property
    def serving(self) -> str:
        """A host that runs the store, or will run it."""
        return self.running_on or self.fleet.store_host.name

    def keys(self, at: str = "") -> KeyValue:
        """The store, of either kind, as `store` and `etcd` reach it."""
        return self.etcd(at) if self.fleet.store.in_etcd else self.store(at)

    def etcd(self, at: str = "", server: str = "") -> EtcdStore:
        """A store in etcd, reached through a host that runs a server of it: ``at``, or any. ``server``: the
        address of another server, reached from that host."""
        host = self.hosts[at or self.serving]

        def reach() -> Stream:
            assert self.issuer is not None
            stream = host.stream(server or "127.0.0.1", self.fleet.store.port)
            return TlsStream(stream, self.issuer.operator(), seconds=etcd_http.SECONDS)

        where = f"etcd {f'at {server}, from' if server else 'on'} {host.host.name}"
        return etcd_http.EtcdHttp(reach, where, self.record, self.fleet.store.logs)

    def store(self, at: str = "") -> ClusterStore:
        """A store in Consul, reached through a host that runs it: ``at``, or any. An external store is
        reached from that host. Raises `Refused` if the store is in etcd."""
        # Here, and not above: a look at a swarm need not wait for py-consul.
        from overweave.remote.clients.consul import ConsulHttp

        if self.fleet.store.in_etcd:
            raise _no_consul()
        host = self.hosts[at or self.serving]
        store = self.fleet.store
        where = f"at {store.place}, from" if store.external else "on"

        def reach() -> Stream:
            if not self.fleet.has_store:
                raise no_store()
            return host.stream(store.external or "127.0.0.1", store.port)

        return ConsulHttp(
            reach,
            f"Consul {where} {host.host.name}",
            self.record,
            # A lambda, because the first look may find the credentials only later.
            lambda: self.credentials.best if self.credentials else None,
            store.logs,
        )


def _silent(host: str, what: str) -> None:
    pass


@contextlib.contextmanager
def connect(
    fleet: Fleet,
    config: fabric.Config,
    *,
    progress: Progress = _silent,
    accept_new_host_keys: bool = False,
    record: Recorder = unrecorded,
    goes_on: bool = False,
) -> Iterator[Session]:
    """Connect to all hosts at once. Raises `FleetError` with the reason for each host that can't be reached.
    A run that ``goes_on`` leaves these out, if others can be reached."""
    cancel = Cancel(lambda what: progress("", what))
    ssh_hosts: dict[str, SshHost] = {}
    jump_hosts = JumpHosts()

    def open_one(name: str) -> None:
        ssh_hosts[name] = SshHost(
            fleet.host(name),
            config.clone(),
            cancel=cancel,
            engine_over=EngineApi,
            jump_hosts=jump_hosts,
            accept_new_host_keys=accept_new_host_keys,
            record=record,
        )
        ssh_hosts[name].open()

    count = len(fleet.hosts)
    progress("", f"connecting to {count} host{'s' * (count > 1)}")
    try:
        # Nothing runs on the hosts yet, so an interrupt need not wait.
        outcome = each(fleet.names, open_one, cancel=cancel, ending_seconds=0)
        clock = SystemClock(cancel)
        hosts = {name: ssh_hosts[name] for name in fleet.names if name in ssh_hosts}
        session = Session(fleet, hosts, cancel, clock, progress, FleetLock(clock), record=record)
        if goes_on:
            session.not_asked = NotAsked(fleet.names)
            session.leave_out(unreached(outcome))
        else:
            all_needed(outcome)
        yield session
    finally:
        # In parallel, because each takes up to 0.1 s: paramiko's threads check that often if they should end.
        each(ssh_hosts, lambda name: ssh_hosts[name].close(), cancel=cancel)
        jump_hosts.close()


def refuse_without_consul(fleet: Fleet) -> None:
    """Raises `Refused` if `look` has found a fleet without a store in Consul."""
    if not fleet.has_store:
        raise no_store()
    if fleet.store.in_etcd:
        raise _no_consul()


def _no_consul() -> Refused:
    return Refused(
        "these hosts have their store in etcd, and this task needs one in Consul",
        hint="run `fab store-status` or `fab doctor`; docs/cluster-store/etcd.md lists the tasks for etcd",
    )


def no_store() -> Refused:
    return Refused(
        "these hosts are in a swarm, which has no store",
        hint="`fab status` shows its managers; each of them has the swarm's state",
    )
