"""The ports that the store needs, and a store of somebody else's that has them."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from overweave.backends.cluster_store import store_agent
from overweave.core.findings import Finding, error
from overweave.core.model import Fleet
from overweave.core.store_versions import of_tag
from overweave.overlay.preflight.directions import some_names
from overweave.overlay.preflight.needed_ports import Need, in_use
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.stores import consul, etcd
from overweave.remote.stores.common import Listener

CONSUL, ETCD = frozenset({"consul"}), frozenset({"etcd"})


def needed(facts: FleetFacts) -> tuple[Need, ...]:
    fleet = facts.fleet
    if fleet.store.external:
        return ()
    return tuple(
        Need(
            Port(listener.protocol, listener.number),
            ETCD if fleet.store.in_etcd else CONSUL,
            "an engine without its store has no overlay networks (moby#18841)"
            if listener.vital
            else f"{fleet.store.title} does not start without it",
            everywhere=listener.everywhere,
            vital=listener.vital,
            local=listener.local,
            reached=listener.reached,
        )
        for listener in _listeners(fleet, facts.programs)
    )


def _listeners(fleet: Fleet, programs: Mapping[str, str]) -> tuple[Listener, ...]:
    if fleet.store.in_etcd:
        return etcd.listeners(fleet.store, len(fleet.servers))
    versions = [of_tag(fleet.store.image)] if fleet.store.in_engine else programs.values()
    return consul.listeners(fleet.store, len(fleet.servers), grpc=consul.has_grpc(versions))


def of_another_store(facts: FleetFacts) -> list[Finding]:
    stores: dict[str, set[Port]] = {}
    for name, taken, need in in_use(facts):
        if need.owners in (CONSUL, ETCD) and taken.process in need.owners and not _ours(facts.hosts[name]):
            stores.setdefault(name, set()).add(taken.port)
    return [_another_store(facts.fleet, stores)] if stores else []


def _ours(host: HostFacts) -> bool:
    store = store_agent.find_part(host)
    # While the engine is down, nobody can say whose store it is.
    return (store is not None and store.running) or not host.running


def _another_store(fleet: Fleet, stores: Mapping[str, Collection[Port]]) -> Finding:
    """One finding for all hosts and ports. To stop that store would end a company's service discovery."""
    taken = some_names([str(port) for port in sorted({port for ports in stores.values() for port in ports})])
    program = "an etcd" if fleet.store.in_etcd else "a Consul"
    only_host = next(iter(stores)) if len(stores) == 1 else ""
    fix = "leave it running, and use another backend: `--backend swarm` or `--backend consul`"
    if not fleet.store.in_etcd:
        fix = (
            "leave it running. If every host has an agent of it, use it: `store: {external: "
            '"127.0.0.1:8500"}` in the inventory. If not, use another backend: `--backend swarm` or '
            "`--backend etcd`"
        )
    return error(
        "ports.taken",
        f"{program} that Overweave did not start runs {'here' if only_host else f'on {some_names(stores)}'}, "
        f"on ports that the store needs: {taken}",
        fix=fix,
        host=only_host,
    )
