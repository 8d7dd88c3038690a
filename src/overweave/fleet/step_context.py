"""Builds the context in which a plan's steps run on the hosts of a session."""

from __future__ import annotations

from dataclasses import replace
from typing import NoReturn, cast

from overweave.core.frozen import frozen
from overweave.core.model import Fleet
from overweave.core.store_protocols import KeyValue
from overweave.remote.apply.fleet_context import StepContext

from .interface.lookup import backend_of, no_store
from .session import Session


@frozen
class _NoStore:
    """A placeholder for the key-value store of a backend that has none. Any use raises `Refused`."""

    fleet: Fleet

    def __getattr__(self, name: str) -> NoReturn:
        raise no_store(self.fleet)


def build_step_context(session: Session) -> StepContext:
    """Build the context for plans without a gate. `apply_plan` adds the proof that a gate asks for."""

    def get_store(at: str = "") -> KeyValue:
        """Return a client of the cluster store, through host ``at`` if given, or a placeholder if the backend
        has no store."""
        return backend_of(session.fleet).store(session, at) or cast(KeyValue, _NoStore(session.fleet))

    return replace(build_host_context(session), store=get_store(), agent=get_store)


def build_host_context(session: Session) -> StepContext:
    """Build the context for plans that work only on the hosts. It needs neither facts nor a backend."""
    return StepContext(
        session.hosts,
        cast(KeyValue, _NoStore(session.fleet)),
        session.clock,
        session.cancel,
        session.progress,
        audit=session.audit,
        lock=session.lock.check,
        logs=session.fleet.store.logs,
        unstarted=session.unstarted,
        record=session.record,
        admit=session.admit,
        is_dry_run=session.is_dry_run,
        stop_limit=session.stop_limit,
    )
