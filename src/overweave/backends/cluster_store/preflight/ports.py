"""List the ports that the store needs, and detect a foreign store that occupies them."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.backends.cluster_store import store_agent
from overweave.backends.cluster_store.facts.cluster import ClusterFacts
from overweave.backends.cluster_store.stores import consul, etcd
from overweave.backends.cluster_store.stores.common import Listener
from overweave.checks.preflight.directions import format_name_list
from overweave.checks.preflight.needed_ports import find_required_ports_in_use
from overweave.core.findings import Finding, error
from overweave.core.model import Fleet
from overweave.core.store_versions import get_version_from_tag
from overweave.fleet.interface.ports import RequiredPort
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts

CONSUL, ETCD = frozenset({"consul"}), frozenset({"etcd"})


def list_store_ports(facts: FleetFacts) -> tuple[RequiredPort, ...]:
    """Return the ports that the store needs; none for an external store."""
    fleet = facts.fleet
    if fleet.store.external:
        return ()
    return tuple(
        RequiredPort(
            Port(listener.protocol, listener.number),
            ETCD if fleet.store.is_etcd else CONSUL,
            "an engine without its store has no overlay networks (moby#18841)"
            if listener.vital
            else f"{fleet.store.title} does not start without it",
            everywhere=listener.everywhere,
            vital=listener.vital,
            local=listener.local,
            reached=listener.reached,
        )
        for listener in _list_store_listeners(fleet, facts.part(ClusterFacts).programs)
    )


def _list_store_listeners(fleet: Fleet, versions_by_host: Mapping[str, str]) -> tuple[Listener, ...]:
    """Return the ports at which etcd or Consul will listen. ``versions_by_host`` has the installed Consul
    versions."""
    if fleet.store.is_etcd:
        return etcd.list_listeners(fleet.store, len(fleet.servers))
    versions = (
        [get_version_from_tag(fleet.store.image)]
        if fleet.store.runs_as_container
        else versions_by_host.values()
    )
    return consul.list_listeners(fleet.store, len(fleet.servers), grpc=consul.has_grpc(versions))


def check_foreign_store(facts: FleetFacts) -> list[Finding]:
    """Return an error if a Consul or etcd that Overweave did not start occupies the store's ports."""
    ports_by_host: dict[str, set[Port]] = {}
    for name, taken, need in find_required_ports_in_use(facts):
        if (
            need.owners in (CONSUL, ETCD)
            and taken.process in need.owners
            and not _may_run_our_store(facts.hosts[name])
        ):
            ports_by_host.setdefault(name, set()).add(taken.port)
    return [_make_foreign_store_error(facts.fleet, ports_by_host)] if ports_by_host else []


def _may_run_our_store(host: HostFacts) -> bool:
    """Return whether Overweave's Consul or etcd runs on the host, or that can't be ruled out because Docker
    is down."""
    store = store_agent.find_agent(host)
    # While the engine is down, nobody can say whose store it is.
    return (store is not None and store.running) or not host.running


def _make_foreign_store_error(fleet: Fleet, ports_by_host: Mapping[str, Collection[Port]]) -> Finding:
    """Build one error for all hosts where somebody else's Consul or etcd holds the store's ports. It advises
    leaving that running, because stopping it would end a company's service discovery."""
    taken = format_name_list(
        [str(port) for port in sorted({port for ports in ports_by_host.values() for port in ports})]
    )
    program = "an etcd" if fleet.store.is_etcd else "a Consul"
    only_host = next(iter(ports_by_host)) if len(ports_by_host) == 1 else ""
    fix = "leave it running, and use another backend: `--backend swarm` or `--backend consul`"
    if not fleet.store.is_etcd:
        fix = (
            "leave it running. If every host has an agent of it, use it: `store: {external: "
            '"127.0.0.1:8500"}` in the inventory. If not, use another backend: `--backend swarm` or '
            "`--backend etcd`"
        )
    return error(
        "ports.taken",
        f"{program} that Overweave did not start runs "
        f"{'here' if only_host else f'on {format_name_list(ports_by_host)}'}, on ports that the store needs: "
        f"{taken}",
        fix=fix,
        host=only_host,
    )
