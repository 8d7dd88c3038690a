"""The step that tells the store who may use it."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field

from overweave.core.errors import StoreError
from overweave.core.waiting import wait_until
from overweave.remote.facts.credentials import AGENT_RULES, ENGINE_RULES, Credentials

from .base import HostStep, no_undo
from .world import World

NAMES = ("overweave-agent", "overweave-engine")
SECONDS = 20.0


@dataclass(frozen=True)
class GrantAccess(HostStep):
    """Give the store the tokens of its agents and of the engines, and encrypt its agents' gossip with the
    fleet's key."""

    credentials: Credentials = field(repr=False)

    def __str__(self) -> str:
        return "restrict the store to the fleet's agents and engines"

    def run(self, world: World) -> None:
        admit(self.credentials, world)

    undo = no_undo("no single host can roll back the store of the whole fleet")


def admit(credentials: Credentials, world: World) -> None:
    """Let agents and engines with these credentials into the store.

    A leader knows the management token only a moment after its election. Raises `DeadlineExceeded` if that
    takes too long, and `StoreError` if the store refuses.
    """
    agent, engine = NAMES

    def ready() -> bool:
        with contextlib.suppress(StoreError):
            return world.consul().admits(credentials.best)
        return False

    wait_until(
        ready,
        what="the store does not know its management token",
        seconds=SECONDS,
        clock=world.clock,
        hint=f"see `{world.logs}` on its host",
        longest=0.1,
    )
    world.consul().grant(agent, AGENT_RULES, credentials.agent)
    world.consul().grant(engine, ENGINE_RULES, credentials.engine)
    world.consul().gossip_with(credentials.gossip)
