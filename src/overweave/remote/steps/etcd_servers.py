"""Steps on the servers of a store in etcd."""

from __future__ import annotations

from dataclasses import dataclass

from overweave.core.errors import DeadlineExceeded, StoreError
from overweave.core.waiting import wait_until
from overweave.remote.facts.store import etcd as etcd_facts
from overweave.remote.stores import etcd

from .base import HostStep, no_undo
from .world import World

SECONDS = 30.0
"""etcd adds or removes no server until all others have been connected for 5 s (etcdserver.HealthInterval).
Until then it only answers status 500."""


@dataclass(frozen=True)
class ServerGoes(HostStep):
    id: str
    name: str
    address: str

    def __str__(self) -> str:
        return f"remove the server {self.name or '?'} at {self.address} from the quorum"


@dataclass(frozen=True)
class AddMember(HostStep):
    """Let another host's server join a store in etcd. ``host`` has a server that stays."""

    name: str
    address: str

    def __str__(self) -> str:
        return f"add the server on {self.name} at {self.address} to the store"

    def run(self, world: World) -> None:
        _change_members(self, world)

    undo = no_undo("a host that went back alone would split the quorum")


@dataclass(frozen=True)
class MoveMember(HostStep):
    """Tell a store in etcd the new address of the server on ``host``. ``via`` has a server that answers."""

    via: str
    address: str

    def __str__(self) -> str:
        return f"tell the store that its server moves to {self.address}"

    def run(self, world: World) -> None:
        _change_members(self, world)

    undo = no_undo("a host that went back alone would split the quorum")


@dataclass(frozen=True)
class RemoveMember(ServerGoes):
    """Remove a server from a store in etcd by its ``id``. ``host`` has a server that stays."""

    def run(self, world: World) -> None:
        _change_members(self, world)

    undo = no_undo("a host that went back alone would split the quorum")


def _change_members(step: AddMember | MoveMember | RemoveMember, world: World) -> None:
    """Repeat the call until the list of servers shows the change: an answer may get lost."""
    store = world.etcd(step.via if isinstance(step, MoveMember) else step.host)
    why = "no answer"

    def done() -> bool:
        nonlocal why
        try:
            members = etcd_facts.members(store)
            if isinstance(step, AddMember):
                if any(member.address.rpartition(":")[0] == step.address for member in members):
                    return True
                store.add_member(etcd.peer_url(step.address))
            elif isinstance(step, MoveMember):
                for member in members:
                    if member.name == step.host:
                        store.move_member(member.id, etcd.peer_url(step.address))
            else:
                if all(member.id != step.id for member in members):
                    return True
                store.remove_member(step.id)
        except StoreError as e:
            why = e.message
            return False
        return True

    try:
        wait_until(done, what="", seconds=SECONDS, clock=world.clock, longest=0.5)
    except DeadlineExceeded as e:
        e.host, e.message = step.host, f"after {SECONDS:g} s: {why}"
        e.hint = "run `fab store-status`: all servers have to be alive, except one that is removed"
        raise
