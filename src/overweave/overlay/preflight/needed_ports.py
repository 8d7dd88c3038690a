"""The ports that an overlay needs, between which hosts, and which program owns them. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from overweave.backends.swarm.endpoints import manager_ports
from overweave.core.model import Fleet
from overweave.core.store_versions import of_tag
from overweave.overlay.addresses import vxlan_port
from overweave.remote.facts.between.paths import Listen
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.stores import consul, etcd
from overweave.remote.stores.common import Listener

ENGINE = frozenset({"dockerd", "dockerd-current", "docker"})
CONSUL, ETCD = frozenset({"consul"}), frozenset({"etcd"})
GOSSIP_ISSUES = "moby#33416, moby#29979, swarmkit#1434"


@dataclass(frozen=True)
class Need:
    """A port that all other hosts have to reach: on every host if ``everywhere``, else on those with the
    store or a manager. ``matters`` says what breaks without it; if it is not ``vital``, nothing does yet.

    ``local``: the program also listens on loopback. ``reached``: False if only the host itself uses the port.
    """

    port: Port
    owners: frozenset[str]
    matters: str
    everywhere: bool = False
    vital: bool = True
    local: bool = False
    reached: bool = True


GOSSIP = tuple(
    Need(
        Port(protocol, 7946),
        ENGINE,
        f"engines that don't gossip form islands, whose containers don't reach each other ({GOSSIP_ISSUES})",
        everywhere=True,
    )
    for protocol in ("tcp", "udp")
)


def of_vxlan(facts: FleetFacts) -> Port:
    """The port of the vxlan devices that engines create. The kernel listens there."""
    return Port("udp", vxlan_port(facts))


def _of_manager(port: int) -> Need:
    return Need(Port("tcp", port), ENGINE, "no node joins a swarm without it (swarmkit#1434)")


def needs_by_host(facts: FleetFacts) -> dict[str, tuple[Need, ...]]:
    """The `needs` of each host. Each manager of a swarm may have a port of its own."""
    fleet, of_all = facts.fleet, needs(facts)
    if fleet.in_swarm:
        ports = manager_ports(facts)
        carriers = {name: (*GOSSIP, _of_manager(ports[name])) for name in fleet.managers}
    else:
        carriers = dict.fromkeys(fleet.servers, of_all)
    return dict.fromkeys(fleet.names, tuple(need for need in of_all if need.everywhere)) | carriers


def needs(facts: FleetFacts) -> tuple[Need, ...]:
    """All ports that this overlay needs, except for the one of VXLAN."""
    fleet = facts.fleet
    if fleet.in_swarm:
        return (*GOSSIP, *map(_of_manager, sorted({*manager_ports(facts).values()})))
    if fleet.store.external:
        return GOSSIP
    return (
        *GOSSIP,
        *(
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
        ),
    )


def _listeners(fleet: Fleet, programs: Mapping[str, str]) -> tuple[Listener, ...]:
    if fleet.store.in_etcd:
        return etcd.listeners(fleet.store, len(fleet.servers))
    versions = [of_tag(fleet.store.image)] if fleet.store.in_engine else programs.values()
    return consul.listeners(fleet.store, len(fleet.servers), grpc=consul.has_grpc(versions))


def listens(facts: FleetFacts) -> dict[str, tuple[Listen, ...]]:
    """The ports to measure, by the host that listens."""
    fleet = facts.fleet
    by_host = {}
    carriers = {*fleet.servers, *fleet.managers}
    for name, needed in needs_by_host(facts).items():
        # An agent whose gossip is encrypted logs a plain ping as an attack.
        quiet = consul.SECRETS in facts.hosts[name].credentials.files
        engine = facts.hosts[name].engine
        # So does an engine in a swarm.
        swarm = isinstance(engine, Engine) and engine.swarm
        listeners: list[Listen] = []
        for need in needed:
            ping = not (swarm if need.owners == ENGINE else quiet)
            if need.reached or name in carriers:
                listeners.append(Listen(need.port, need.owners, ping=ping, reached=need.reached))
            if need.local:
                listeners.append(Listen(need.port, need.owners, "127.0.0.1"))
        by_host[name] = tuple(listeners)
    return by_host
