"""The cluster store's part of the fleet's facts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from overweave.backends.cluster_store.certificates import CertificateAuthority, Issuer
from overweave.backends.cluster_store.host_facts import StoreHost
from overweave.core.errors import NoWayToPorts
from overweave.core.frozen import frozen
from overweave.remote.facts.fleet import FleetFacts

from .credentials import Credentials
from .external import ExternalStoreFacts
from .local_overlays import LocalOverlayState


@frozen
class StoreFacts:
    """The state of the cluster store (Consul or etcd).

    - ``nodes``: the Docker engines that are registered in the store, as ``address:port``.
    - ``networks``, ``endpoints``: the IDs that Docker has stored there; None if they were not requested.
    - ``admits``: whether the store knows the ACL tokens of Consul agents and Docker engines.
    - ``refuses``: whether the store rejects this run's token.
    - ``members``: each etcd server's peer address, by server name; empty for Consul.
    """

    leader: str
    nodes: frozenset[str]
    networks: frozenset[str] | None = None
    endpoints: frozenset[str] | None = None
    admits: bool = True
    refuses: bool = False
    members: Mapping[str, str] = field(default_factory=dict)


@frozen
class ClusterFacts:
    """What is known of the store, and the secrets that give access to it.

    - ``store``: the state of the cluster store (Consul or etcd); None while none runs.
    - ``store_at``: the name of a host that runs the store; "" for none.
    - ``credentials``, ``issuer``: the Consul secrets that the hosts have or are to get, and the issuer of
      the hosts' certificates; None if not needed.
    - ``next_ca``: the CA that replaces the current one during a rotation.

    These are filled only for preflight:

    - ``remembered``: the local overlay state of each host that knows more than the store does.
    - ``closed``: the error for each host whose ports can't be reached through ssh.
    - ``external``: by host, what it sees of a store that Overweave does not run.
    - ``programs``: the installed Consul version by host, if the store is to run as a service.
    """

    store: StoreFacts | None = None
    store_at: str = ""
    credentials: Credentials | None = None
    issuer: Issuer | None = None
    next_ca: CertificateAuthority | None = None
    remembered: Mapping[str, LocalOverlayState] = field(default_factory=dict)
    closed: Mapping[str, NoWayToPorts] = field(default_factory=dict)
    external: Mapping[str, ExternalStoreFacts] = field(default_factory=dict)
    programs: Mapping[str, str] = field(default_factory=dict)

    @property
    def led_store(self) -> StoreFacts | None:
        """The cluster store's state if it has an elected leader, else None."""
        return self.store if self.store and self.store.leader else None


def has_engine_without_token(facts: FleetFacts) -> bool:
    """Return whether an engine uses the store without the engines' ACL token, so that enforcing ACLs would
    lock it out."""
    credentials = facts.part(ClusterFacts).credentials
    token = credentials.engine if credentials else None
    return any(
        host.uses_store and host.part(StoreHost).credentials.running != token for host in facts.hosts.values()
    )
