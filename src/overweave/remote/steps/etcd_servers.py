"""Steps on the servers of a store in etcd."""

from __future__ import annotations

from collections.abc import Callable

from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.core.store_protocols import EtcdStore
from overweave.remote.facts.store.etcd import members
from overweave.remote.stores.etcd import peer_url

from .base import QuorumChange
from .context import StepContext

SECONDS = 30.0
"""etcd adds or removes no server until all others have been connected for 5 s (etcdserver.HealthInterval).
Until then it only answers status 500."""


@frozen
class RemoveServer(QuorumChange):
    id: str
    name: str
    address: str

    def __str__(self) -> str:
        return f"remove the server {self.name or '?'} at {self.address} from the quorum"


@frozen
class AddMember(QuorumChange):
    """Let another host's server join a store in etcd. ``host`` has a server that stays."""

    name: str
    address: str

    def __str__(self) -> str:
        return f"add the server on {self.name} at {self.address} to the store"

    def run(self, context: StepContext) -> None:
        def add(store: EtcdStore) -> None:
            if all(member.address.rpartition(":")[0] != self.address for member in members(store)):
                store.add_member(peer_url(self.address))

        _repeat(add, self.host, context)


@frozen
class MoveMember(QuorumChange):
    """Give a store in etcd the new address of the server on ``host``. ``via`` has a server that answers."""

    via: str
    address: str

    def __str__(self) -> str:
        return f"tell the store that its server moves to {self.address}"

    def run(self, context: StepContext) -> None:
        def move(store: EtcdStore) -> None:
            for member in members(store):
                if member.name == self.host:
                    store.move_member(member.id, peer_url(self.address))

        _repeat(move, self.via, context)


@frozen
class RemoveMember(RemoveServer):
    """Remove a server from a store in etcd by its ``id``. ``host`` has a server that stays."""

    def run(self, context: StepContext) -> None:
        def remove(store: EtcdStore) -> None:
            if any(member.id == self.id for member in members(store)):
                store.remove_member(self.id)

        _repeat(remove, self.host, context)


def _repeat(change: Callable[[EtcdStore], None], via: str, context: StepContext) -> None:
    """``change`` reads the list of servers first: the answer to its last try may have been lost."""

    def problem() -> str:
        try:
            change(context.etcd(via))
        except StoreError as e:
            return f"after {SECONDS:g} s: {e.message}"
        return ""

    hint = "run `fab store-status`: all servers have to be alive, except one that is removed"
    context.wait_out(problem, SECONDS, hint, longest=0.5)
