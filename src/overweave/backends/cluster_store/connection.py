"""Clients of the store, through the ssh connections of a session."""

from __future__ import annotations

from overweave.core.errors import Refused
from overweave.core.model import Fleet
from overweave.core.protocols import Stream
from overweave.core.store_protocols import KeyValue
from overweave.fleet.interface.lookup import no_store
from overweave.fleet.session import Session

from .clients import etcd
from .clients.protocols import ClusterStore, EtcdStore
from .clients.tls import TlsStream
from .facts.cluster import ClusterFacts


def get_store_host(session: Session) -> str:
    """Return the name of a host that runs the store, or will run it."""
    return session.found.part(ClusterFacts).store_at or session.fleet.store_host.name


def set_store_host(session: Session, host: str) -> None:
    """Make the session connect to the cluster store through ``host``, until the fleet's state is next
    gathered."""
    session.remember(session.found.with_part(ClusterFacts, store_at=host))


def make_store_client(session: Session, at: str = "") -> KeyValue:
    """Return a client of the fleet's etcd or Consul, reached through the host ``at``, or any host that
    runs it."""
    return make_etcd_client(session, at) if session.fleet.store.is_etcd else make_consul_client(session, at)


def make_etcd_client(session: Session, at: str = "", server: str = "") -> EtcdStore:
    """Return an etcd client that connects through the host ``at``, or any host that runs a server.

    ``server`` is the address of another server, to be reached from that host.
    """
    host, store = session.hosts[at or get_store_host(session)], session.fleet.store

    def open_tls_stream() -> Stream:
        """Connect to etcd through ssh, using TLS with the operator's client certificate."""
        issuer = session.found.part(ClusterFacts).issuer
        assert issuer is not None
        stream = host.stream(server or "127.0.0.1", store.port)
        return TlsStream(stream, issuer.build_operator_pem(), seconds=etcd.TIMEOUT_SECONDS)

    description = f"etcd {f'at {server}, from' if server else 'on'} {host.host.name}"
    return etcd.EtcdHttp(
        open_tls_stream, description, session.record, store.logs, is_dry_run=session.is_dry_run
    )


def make_consul_client(session: Session, at: str = "") -> ClusterStore:
    """Return a Consul client that connects through the host ``at``, or any host that runs Consul.

    An external store is reached from that host. Raises like `refuse_without_consul`.
    """
    # Imported late: a fleet with etcd need not wait for py-consul.
    from .clients.consul import ConsulHttp

    refuse_without_consul(session.fleet)
    host, store = session.hosts[at or get_store_host(session)], session.fleet.store
    location = f"at {store.external_endpoint}, from" if store.external else "on"
    return ConsulHttp(
        lambda: host.stream(store.external or "127.0.0.1", store.port),
        f"Consul {location} {host.host.name}",
        session.record,
        # The credentials may be found only after this client is made.
        lambda: known.strongest_token if (known := session.found.part(ClusterFacts).credentials) else None,
        store.logs,
        is_dry_run=session.is_dry_run,
    )


def refuse_without_consul(fleet: Fleet) -> None:
    """Raise `Refused` unless the fleet has a store in Consul."""
    if not fleet.has_store:
        raise no_store(fleet)
    if fleet.store.is_etcd:
        raise Refused(
            "these hosts have their store in etcd, and this task needs one in Consul",
            hint="run `overweave store-status` or `overweave doctor`, which work with etcd, too",
        )
