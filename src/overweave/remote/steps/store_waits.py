"""Waits for the key-value store of engines that have one."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Mapping

from overweave.core.errors import ConnectionProblem, DeadlineExceeded, StoreError
from overweave.core.frozen import frozen
from overweave.remote.facts.store.records import (
    NODES_PREFIX,
)

from .base import HostStep, no_undo
from .context import StepContext

LEADER_SECONDS = 30.0


@frozen
class AwaitLeader(HostStep):
    """Wait until the store, asked through ``host``, has elected a leader."""

    is_announced = True

    def __str__(self) -> str:
        return "wait until the store has elected a leader"

    def run(self, context: StepContext) -> None:
        # Asked through this host: another one may see a leader while this one is still reconnecting.
        leader, hint = context.at(self.host).leader, f"see `{context.logs}` on the host"
        # All hosts wait for it, 1-2 s, and asking takes 3 ms.
        context.wait(leader, LEADER_SECONDS, "the store has elected no leader", hint, longest=0.1)

    undo = no_undo("it changes nothing")


def await_registered(
    engines: Mapping[str, str], list_keys: Callable[[], Collection[str]], context: StepContext, seconds: float
) -> list[str]:
    """Wait up to ``seconds`` until each host's Docker engine has registered in the cluster store, and return
    the hosts that are still missing.

    ``engines`` has each host's registration name, and ``list_keys`` reads the registration keys from the
    store.
    """
    missing = list(engines)

    def are_all_registered() -> bool:
        """Refresh the list of engines that are missing from the cluster store, and return whether it is
        empty."""
        # A store that has just restarted may not answer yet.
        with contextlib.suppress(StoreError, ConnectionProblem):
            keys = list_keys()
            missing[:] = [host for host, node in engines.items() if f"{NODES_PREFIX}{node}" not in keys]
        return not missing

    with contextlib.suppress(DeadlineExceeded):
        # All hosts wait for it, and asking takes 3 ms.
        context.wait(are_all_registered, seconds, longest=0.2)
    return missing
