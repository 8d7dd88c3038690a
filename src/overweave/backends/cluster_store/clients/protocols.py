"""What the clients of Consul and etcd offer beyond keys and values."""

from __future__ import annotations

from typing import Protocol

from overweave.core.command import Secret
from overweave.core.protocols import Json
from overweave.core.store_protocols import KeyValue


class ClusterStore(KeyValue, Protocol):
    """A Consul client: the key-value operations, plus those on servers, agents, sessions and snapshots.

    JSON results have the form that Consul's API documents.
    """

    def agent(self) -> Json:
        """Return the configuration and the raft state of the Consul agent that this client talks to."""

    def members(self) -> list[Json]:
        """List all Consul agents that the connected agent knows through gossip."""

    def servers(self) -> list[Json]:
        """Return raft's configuration: which servers vote, and which leads. Raises `StoreError` without a
        leader."""

    def servers_as_known(self) -> list[Json]:
        """Return raft's configuration from one server's disk. Unlike `servers`, this works without a
        leader."""

    def leave(self) -> None:
        """Make the agent leave the store and exit. A server gives up its vote first."""

    def catalog(self) -> list[Json]:
        """List the nodes in Consul's catalog. It is part of the stored state, so restoring a snapshot
        replaces it."""

    def sessions(self) -> list[Json]:
        """List Consul's sessions, through which clients hold locks on keys."""

    def holders(self, prefix: str) -> dict[str, str]:
        """Return the locked keys under a prefix, each with the session that holds it."""

    def save(self) -> bytes:
        """Return a snapshot of the whole store. The caller must check that it is complete."""

    def restore(self, snapshot: bytes) -> None:
        """Replace everything in the store. Its leader restarts, and accepts no writes meanwhile."""

    def admits(self, token: Secret) -> bool:
        """Return whether Consul knows this ACL token; always False if Consul's ACLs are off."""

    def grant(self, name: str, rules: str, token: Secret) -> None:
        """Add a Consul ACL token that allows only what the ``rules`` say. It replaces all other tokens of
        that name."""

    def gossip_with(self, key: Secret) -> None:
        """Switch all agents to this gossip key, without a restart. Raises `StoreError` if they use no key
        yet, or if some don't answer."""

    def register_anew(self, node: str, id_: str, address: str) -> None:
        """Replace the entry ``node`` in Consul's catalog by one with this ID and address, in one transaction.

        That drops the Docker engines' sessions on the old entry, which they renew at their next heartbeat.
        """

    def force_leave(self, node: str) -> None:
        """Treat an agent that no longer answers as one that has left: its node and its sessions are removed
        from the catalog. Raises `StoreError` for an unknown one."""

    def remove_server(self, id_: str) -> None:
        """Remove a server from raft. Raises `StoreError` if raft has no server of this id, or no leader."""


class EtcdStore(KeyValue, Protocol):
    """An etcd client: the key-value operations, plus those on cluster members. JSON results have the form
    of etcd's API version 2."""

    def members(self) -> list[Json]:
        """List all servers that the answering server knows. This works without a leader."""

    def server(self) -> Json:
        """Return the answering server's own state: ``/v2/stats/self``, its ``health``, its ``version``, and
        raft's ``term`` and commit ``index``."""

    def add_member(self, url: str) -> None:
        """Register a new, empty etcd server with the peer URL ``url``.

        Raises `StoreError` if etcd refuses, as it does until all existing servers have been connected for
        some seconds.
        """

    def move_member(self, id_: str, url: str) -> None:
        """Change the peer URL at which the other etcd servers reach the member ``id_``. Raises `StoreError`
        if that fails."""

    def remove_member(self, id_: str) -> None:
        """Remove a server by its id. Raises `StoreError` like `add_member`."""

    def dump(self, prefix: str) -> Json:
        """Return a consistent snapshot of all keys under a prefix, by a quorum read.

        In the result, ``node`` is etcd's tree of keys and values, or None if the prefix does not exist.
        ``index`` is etcd's index at the time of the read.
        """
