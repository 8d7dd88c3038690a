"""Steps on the store's keys and its leader: the same for Consul and etcd."""

from __future__ import annotations

from dataclasses import field

from overweave.core.errors import StoreError
from overweave.core.frozen import frozen

from .base import HostStep, no_undo
from .context import StepContext

LEADER_SECONDS = 30.0


@frozen
class AwaitLeader(HostStep):
    def __str__(self) -> str:
        return "wait until the store has elected a leader"

    def run(self, world: StepContext) -> None:
        # Asked through this host: another one may see a leader while this one is still reconnecting.
        leader, hint = world.at(self.host).leader, f"see `{world.logs}` on the host"
        # All hosts wait for it, 1-2 s, and asking takes 3 ms.
        world.wait(leader, LEADER_SECONDS, "the store has elected no leader", hint, longest=0.1)

    undo = no_undo("it changes nothing")


@frozen
class KeyWrite:
    """A key of the store, with its old and its new value. None means that the key does not exist."""

    key: str
    old: bytes | None
    new: bytes | None


@frozen
class PutKeys(HostStep):
    """Write keys of the store in this order, each only if its value has not changed. ``does`` describes that
    in a few words."""

    does: str
    writes: tuple[KeyWrite, ...] = field(repr=False)

    def __str__(self) -> str:
        return self.does

    def run(self, world: StepContext) -> None:
        """Keys that an interrupted run has written are right and stay: the next run goes on after them."""
        for write in self.writes:
            world.cancel.check()
            if (
                not world.store.swap(write.key, write.old, write.new)
                and world.store.get(write.key) != write.new
            ):
                raise StoreError(
                    f"somebody else has changed {write.key} in the store in the meantime",
                    hint="run the same command again: it goes on with what is still missing",
                )

    undo = no_undo("nobody wants the fault back")
