"""Clients of the store, through the ssh connections of a session."""

from __future__ import annotations

from dataclasses import replace

from overweave.core.errors import Refused
from overweave.core.model import Fleet
from overweave.core.protocols import Stream
from overweave.core.store_protocols import ClusterStore, EtcdStore, KeyValue
from overweave.overlay.interface.lookup import no_store
from overweave.overlay.session import Session
from overweave.remote.clients import etcd
from overweave.remote.clients.tls import TlsStream


def serving(session: Session) -> str:
    """A host that runs the store, or will run it."""
    return session.found.store_at or session.fleet.store_host.name


def ask_through(session: Session, host: str) -> None:
    """Make this host the `serving` one, until facts are gathered again."""
    session.remember(replace(session.found, store_at=host))


def store_client(session: Session, at: str = "") -> KeyValue:
    return etcd_client(session, at) if session.fleet.store.in_etcd else consul_client(session, at)


def etcd_client(session: Session, at: str = "", server: str = "") -> EtcdStore:
    """etcd, reached through a host that runs a server of it: ``at``, or any. ``server``: the address of
    another server, reached from that host."""
    host, store = session.hosts[at or serving(session)], session.fleet.store

    def reach() -> Stream:
        assert session.found.issuer is not None
        stream = host.stream(server or "127.0.0.1", store.port)
        return TlsStream(stream, session.found.issuer.operator(), seconds=etcd.SECONDS)

    where = f"etcd {f'at {server}, from' if server else 'on'} {host.host.name}"
    return etcd.EtcdHttp(reach, where, session.record, store.logs)


def consul_client(session: Session, at: str = "") -> ClusterStore:
    """Consul, reached through a host that runs it: ``at``, or any. An external store is reached from that
    host. Raises like `refuse_without_consul`."""
    # Imported late: a fleet with etcd need not wait for py-consul.
    from overweave.remote.clients.consul import ConsulHttp

    refuse_without_consul(session.fleet)
    host, store = session.hosts[at or serving(session)], session.fleet.store
    where = f"at {store.place}, from" if store.external else "on"
    return ConsulHttp(
        lambda: host.stream(store.external or "127.0.0.1", store.port),
        f"Consul {where} {host.host.name}",
        session.record,
        # The credentials may be found only after this client is made.
        lambda: session.found.credentials.best if session.found.credentials else None,
        store.logs,
    )


def refuse_without_consul(fleet: Fleet) -> None:
    if not fleet.has_store:
        raise no_store(fleet)
    if fleet.store.in_etcd:
        raise Refused(
            "these hosts have their store in etcd, and this task needs one in Consul",
            hint="run `fab store-status` or `fab doctor`, which work with etcd, too",
        )
