"""What steps work with."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import cast

from overweave.core.errors import OverweaveError
from overweave.core.model import Store
from overweave.core.parallel import Cancel
from overweave.core.protocols import Clock, Engine, Progress, Recorder, Writer, unrecorded
from overweave.core.store_protocols import ClusterStore, EtcdStore, KeyValue
from overweave.remote.audit import Audit, Silent


@dataclass
class World:
    """The hosts, the store and the clock of a run.

    - ``store`` reaches the store through any host that runs it, ``agent`` through a given one. Without
      ``agent``, ``store`` is the only way. A plan whose steps need Consul or etcd comes with such a store.
    - ``lock`` raises if this run has lost the lock of a host.
    - ``prove`` tests the pairs of some hosts, and raises if one fails.
    - ``logs`` is the command that shows the store's log on a host.
    - ``unstarted`` collects errors about containers that did not start again after their engine restarted.
      They don't stop the run.
    """

    writers: Mapping[str, Writer]
    store: KeyValue
    clock: Clock
    cancel: Cancel
    progress: Progress
    audit: Audit = field(default_factory=Silent)
    lock: Callable[[str], None] = lambda host: None
    prove: Callable[[Sequence[str]], None] = lambda hosts: None
    agent: Callable[[str], KeyValue] | None = None
    logs: str = Store().logs
    unstarted: list[OverweaveError] = field(default_factory=list)
    record: Recorder = unrecorded

    def engine(self, host: str) -> Engine:
        return self.writers[host].engine

    def at(self, host: str) -> KeyValue:
        """The store through a host."""
        return self.agent(host) if self.agent else self.store

    def consul(self, host: str = "") -> ClusterStore:
        """The store as Consul, through a given host or any."""
        return cast(ClusterStore, self.at(host) if host else self.store)

    def etcd(self, host: str) -> EtcdStore:
        """The store as etcd, through a host."""
        return cast(EtcdStore, self.at(host))
