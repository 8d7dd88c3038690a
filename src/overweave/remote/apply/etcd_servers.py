"""Adds, moves and removes servers of a store in etcd."""

from __future__ import annotations

from overweave.core.errors import DeadlineExceeded, StoreError
from overweave.core.waiting import wait_until
from overweave.remote.facts.store import etcd as etcd_facts
from overweave.remote.steps import AddMember, MoveMember, RemoveMember
from overweave.remote.stores import etcd

from .world import World

SECONDS = 30.0
"""etcd adds or removes no server until all others have been connected for 5 s (etcdserver.HealthInterval).
Until then it only answers status 500."""


def change_members(step: AddMember | MoveMember | RemoveMember, world: World) -> None:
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
