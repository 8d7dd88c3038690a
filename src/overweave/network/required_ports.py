"""Lists the ports that an overlay needs on each host. Pure."""

from __future__ import annotations

from overweave.fleet.interface.lookup import backend_of, list_needs
from overweave.fleet.interface.ports import RequiredPort
from overweave.remote.facts.between.paths import PortListener
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.fleet import FleetFacts

from .driver.data_path import ENGINE_PROCESS_NAMES, GOSSIP
from .underlay.addresses import get_vxlan_port
from .units.monitor import (
    get_wanted_monitor,
    resolve_metrics_addresses,
    resolve_peer_addresses,
)

PYTHON_PROCESS_NAMES = frozenset({"python3", *(f"python3.{minor}" for minor in range(8, 15))})


def get_vxlan_udp_port(facts: FleetFacts) -> Port:
    """Return the port of the VXLAN devices that engines create. The kernel listens there."""
    return Port("udp", get_vxlan_port(facts))


def list_vxlan_udp_ports(facts: FleetFacts) -> tuple[Port, ...]:
    """Return a tuple with the VXLAN port; empty if the network uses no VXLAN."""
    return (get_vxlan_udp_port(facts),) if get_vxlan_port(facts) else ()


def list_required_ports(facts: FleetFacts) -> tuple[RequiredPort, ...]:
    """List all ports that this overlay needs, except the VXLAN port."""
    backend = backend_of(facts.fleet)
    return (*backend.data_path.ports, *list_needs(facts).ports)


def get_monitor_peer_port(facts: FleetFacts) -> RequiredPort | None:
    """Return the port on which monitors query each other, or None without monitors.

    `list_required_ports` leaves it out, because the overlay works without it.
    """
    if not (monitor := get_wanted_monitor(facts)):
        return None
    matters = "monitors that can't ask each other for their containers are never healthy"
    return RequiredPort(Port("tcp", monitor.peer_port), PYTHON_PROCESS_NAMES, matters, everywhere=True)


def list_required_ports_by_host(facts: FleetFacts) -> dict[str, tuple[RequiredPort, ...]]:
    common_ports = dict.fromkeys(
        facts.fleet.names, tuple(need for need in list_required_ports(facts) if need.everywhere)
    )
    server_ports = list_needs(facts).ports_of_servers
    return common_ports | {name: (*GOSSIP, *host_ports) for name, host_ports in server_ports.items()}


def plan_port_listeners(facts: FleetFacts) -> dict[str, tuple[PortListener, ...]]:
    """Return the ports on which each host is to listen while the paths are measured."""
    fleet = facts.fleet
    by_host = {}
    servers, monitor_listeners = fleet.control_plane, _plan_monitor_listeners(facts)
    for name, needed in list_required_ports_by_host(facts).items():
        logs_pings = name in list_needs(facts).logs_pings
        # An engine in a swarm logs a plain ping as an attack.
        in_swarm = name in facts.engines and facts.engines[name].swarm
        listeners: list[PortListener] = []
        for need in needed:
            ping = not (in_swarm if need.owners == ENGINE_PROCESS_NAMES else logs_pings)
            if need.reached or name in servers:
                listeners.append(PortListener(need.port, need.owners, ping=ping, reached=need.reached))
            if need.local:
                listeners.append(PortListener(need.port, need.owners, "127.0.0.1"))
        by_host[name] = (*listeners, *monitor_listeners.get(name, ()))
    return by_host


def _plan_monitor_listeners(facts: FleetFacts) -> dict[str, tuple[PortListener, ...]]:
    """Return the test listeners with which preflight checks the monitoring service's ports on each host.

    A monitor gets test packets only if it listens at its host's control plane address. If it listens
    elsewhere, such as in a tunnel that was added later, preflight only checks that the port is free and
    evaluates the firewall rules. The same goes for an optional monitor that is installed, so that a closed
    port does not make each run wait.
    """
    monitor, need = get_wanted_monitor(facts), get_monitor_peer_port(facts)
    if not monitor or not need:
        return {}
    control, metrics = (
        backend_of(facts.fleet).control_addresses(facts),
        resolve_metrics_addresses(facts, monitor),
    )
    by_host: dict[str, tuple[PortListener, ...]] = {}
    for name, advertised in resolve_peer_addresses(facts).items():
        measured = name in control and control[name].address == advertised.address
        bind_address = (
            advertised.address
            if not measured and facts.hosts[name].interfaces.find_by_address(advertised.address)
            else ""
        )
        is_probed = measured and not (monitor.is_optional and facts.hosts[name].monitor.there)
        by_host[name] = (
            PortListener(need.port, PYTHON_PROCESS_NAMES, bind_address, reached=is_probed),
            PortListener(Port("tcp", monitor.port), PYTHON_PROCESS_NAMES, metrics[name]),
        )
    return by_host
