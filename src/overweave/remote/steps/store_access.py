"""The step that restricts who may use the store."""

from __future__ import annotations

import contextlib
from dataclasses import field

from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.remote.facts.credentials import AGENT_RULES, ENGINE_RULES, Credentials

from .base import HostStep, no_undo
from .context import StepContext

SECONDS = 20.0


@frozen
class GrantAccess(HostStep):
    """Give the store the tokens of its agents and of the engines, and encrypt its agents' gossip with the
    fleet's key."""

    credentials: Credentials = field(repr=False)

    def __str__(self) -> str:
        return "restrict the store to the fleet's agents and engines"

    def run(self, world: StepContext) -> None:
        admit(self.credentials, world)

    undo = no_undo("no single host can roll back the store of the whole fleet")


def admit(credentials: Credentials, world: StepContext) -> None:
    """Let agents and engines with these credentials into the store.

    A leader knows the management token only a moment after its election. Raises `DeadlineExceeded` if that
    takes too long, and `StoreError` if the store refuses.
    """

    def ready() -> bool:
        with contextlib.suppress(StoreError):
            return world.consul().admits(credentials.best)
        return False

    world.wait(
        ready,
        SECONDS,
        "the store does not know its management token",
        hint=f"see `{world.logs}` on its host",
        longest=0.1,
    )
    world.consul().grant("overweave-agent", AGENT_RULES, credentials.agent)
    world.consul().grant("overweave-engine", ENGINE_RULES, credentials.engine)
    world.consul().gossip_with(credentials.gossip)
