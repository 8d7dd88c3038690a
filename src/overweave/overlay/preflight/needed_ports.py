"""The ports that an overlay needs, between which hosts, which program owns them, and who has them. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.core.findings import Finding, error, warning
from overweave.overlay.addresses import vxlan_port
from overweave.overlay.driver.data_path import ENGINE as ENGINE
from overweave.overlay.driver.data_path import GOSSIP as GOSSIP
from overweave.overlay.interface.lookup import backend_of
from overweave.overlay.interface.ports import Need as Need
from overweave.overlay.monitor import metrics_addresses, peer_addresses, wanted_monitor
from overweave.remote.facts.between.paths import Listen
from overweave.remote.facts.between.report import Port, Taken
from overweave.remote.facts.fleet import FleetFacts

PYTHON = frozenset({"python3", *(f"python3.{minor}" for minor in range(8, 15))})


def vxlan_udp_port(facts: FleetFacts) -> Port:
    """The port of the vxlan devices that engines create. The kernel listens there."""
    return Port("udp", vxlan_port(facts))


def vxlan_udp_ports(facts: FleetFacts) -> tuple[Port, ...]:
    """That port, if the network needs one."""
    return (vxlan_udp_port(facts),) if vxlan_port(facts) else ()


def needs(facts: FleetFacts) -> tuple[Need, ...]:
    """All ports that this overlay needs, except for the one of VXLAN."""
    backend = backend_of(facts.fleet)
    return (*backend.data_path.ports, *backend.checks.ports(facts))


def peer_need(facts: FleetFacts) -> Need | None:
    """The port at which monitors ask each other. It is none of the `needs`: the overlay works without it."""
    if not (monitor := wanted_monitor(facts)):
        return None
    matters = "monitors that can't ask each other for their containers are never healthy"
    return Need(Port("tcp", monitor.peer_port), PYTHON, matters, everywhere=True)


def needs_by_host(facts: FleetFacts) -> dict[str, tuple[Need, ...]]:
    of_all = dict.fromkeys(facts.fleet.names, tuple(need for need in needs(facts) if need.everywhere))
    of_servers = backend_of(facts.fleet).checks.ports_of_servers(facts)
    return of_all | {name: (*GOSSIP, *own) for name, own in of_servers.items()}


def listens(facts: FleetFacts) -> dict[str, tuple[Listen, ...]]:
    """The ports to measure, by the host that listens."""
    fleet = facts.fleet
    by_host = {}
    servers, of_monitors = fleet.control_plane, _listens_of_monitors(facts)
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
        by_host[name] = (*listeners, *of_monitors.get(name, ()))
    return by_host


def _listens_of_monitors(facts: FleetFacts) -> dict[str, tuple[Listen, ...]]:
    """Packets are sent only to the addresses of the control plane. At others, such as those inside a tunnel
    that came later, it is only seen whether the port is free, and what the hosts' firewall rules do."""
    monitor, need = wanted_monitor(facts), peer_need(facts)
    if not monitor or not need:
        return {}
    control, metrics = backend_of(facts.fleet).control_addresses(facts), metrics_addresses(facts, monitor)
    by_host: dict[str, tuple[Listen, ...]] = {}
    for name, own in peer_addresses(facts).items():
        measured = name in control and control[name].address == own.address
        elsewhere = own.address if not measured and facts.hosts[name].interfaces.holding(own.address) else ""
        by_host[name] = (
            Listen(need.port, PYTHON, elsewhere, reached=measured),
            Listen(Port("tcp", monitor.port), PYTHON, metrics[name]),
        )
    return by_host


def ports_of_monitors(facts: FleetFacts) -> Iterator[Finding]:
    """Ports that another program has than the host's monitor, and an address for metrics that it lacks."""
    monitor = wanted_monitor(facts)
    if not monitor or not facts.pairs:
        return
    keys = {Port("tcp", monitor.port): "listen", Port("tcp", monitor.peer_port): "peer_port"}
    for name, end in facts.pairs.ends.items():
        installed = facts.hosts[name].monitor
        options = installed.options or monitor
        own = () if installed.state in ("", "dead") else (options.port, options.peer_port)
        for taken in (taken for taken in end.taken if taken.port in keys):
            if taken.errno == "EADDRNOTAVAIL":
                yield warning(
                    "monitor.listen",
                    f"it does not have the address {taken.address}",
                    matters="nobody reaches its monitor's metrics there",
                    fix="write `listen: own` below `monitor:` in the inventory, for each host's own address",
                    host=name,
                )
            elif not (taken.port.number in own and taken.process in PYTHON):
                need = Need(taken.port, PYTHON, "the monitor does not start without it")
                finding = _port_taken(name, taken, need)
                other = f"; or change `{keys[taken.port]}:` below `monitor:` in the inventory"
                yield replace(finding, fix=finding.fix + other)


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
