"""The ports that an overlay needs, between which hosts, which program owns them, and who has them. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error
from overweave.core.frozen import frozen
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.backend import backend_of
from overweave.remote.facts.between.paths import Listen
from overweave.remote.facts.between.report import Port, Taken
from overweave.remote.facts.fleet import FleetFacts

ENGINE = frozenset({"dockerd", "dockerd-current", "docker"})
GOSSIP_ISSUES = "moby#33416, moby#29979, swarmkit#1434"


@frozen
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


def vxlan_udp_port(facts: FleetFacts) -> Port:
    """The port of the vxlan devices that engines create. The kernel listens there."""
    return Port("udp", vxlan_port(facts))


def needs(facts: FleetFacts) -> tuple[Need, ...]:
    """All ports that this overlay needs, except for the one of VXLAN."""
    return (*GOSSIP, *backend_of(facts.fleet).checks.ports(facts))


def needs_by_host(facts: FleetFacts) -> dict[str, tuple[Need, ...]]:
    of_all = dict.fromkeys(facts.fleet.names, tuple(need for need in needs(facts) if need.everywhere))
    of_servers = backend_of(facts.fleet).checks.ports_of_servers(facts)
    return of_all | {name: (*GOSSIP, *own) for name, own in of_servers.items()}


def listens(facts: FleetFacts) -> dict[str, tuple[Listen, ...]]:
    """The ports to measure, by the host that listens."""
    fleet = facts.fleet
    by_host = {}
    servers = fleet.control_plane
    for name, needed in needs_by_host(facts).items():
        quiet = backend_of(fleet).checks.logs_pings(facts.hosts[name])
        # An engine in a swarm logs a plain ping as an attack.
        swarm = name in facts.engines and facts.engines[name].swarm
        listeners: list[Listen] = []
        for need in needed:
            ping = not (swarm if need.owners == ENGINE else quiet)
            if need.reached or name in servers:
                listeners.append(Listen(need.port, need.owners, ping=ping, reached=need.reached))
            if need.local:
                listeners.append(Listen(need.port, need.owners, "127.0.0.1"))
        by_host[name] = tuple(listeners)
    return by_host


def taken_ports(facts: FleetFacts) -> list[Finding]:
    """Needed ports that another program has."""
    findings: dict[tuple[str, Port], Finding] = {}
    for name, taken, need in in_use(facts):
        if taken.process not in need.owners:
            findings.setdefault((name, taken.port), _port_taken(name, taken, need))
    return list(findings.values())


def in_use(facts: FleetFacts) -> Iterator[tuple[str, Taken, Need]]:
    """The needed ports on which something listens already, each after its host."""
    if facts.pairs is None:
        return
    wanted = {need.port: need for need in needs(facts)}
    for name, end in facts.pairs.ends.items():
        yield from ((name, taken, wanted[taken.port]) for taken in end.taken if taken.port in wanted)


def _port_taken(name: str, taken: Taken, need: Need) -> Finding:
    who = f"{taken.process} (pid {taken.pid})" if taken.process else "something that has no process"
    state = f"is taken by {who}" if taken.errno == "EADDRINUSE" else f"can't be opened ({taken.errno})"
    return error(
        "ports.taken",
        f"{taken.port} at {taken.address} {state}",
        matters=need.matters,
        fix=f"`ss -Hlnp{taken.port.protocol[0]} sport = :{taken.port.number}` shows the program: stop it, or "
        "let it use another port",
        host=name,
    )
