"""Checks that no other program holds the ports that an overlay needs. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from overweave.core.findings import Finding, error, warning
from overweave.fleet.interface.ports import RequiredPort
from overweave.network.required_ports import PYTHON_PROCESS_NAMES, list_required_ports
from overweave.network.units.monitor import get_wanted_monitor, soften_if_optional
from overweave.remote.facts.between.report import Port, TakenPort
from overweave.remote.facts.fleet import FleetFacts


def check_monitor_ports(facts: FleetFacts) -> Iterator[Finding]:
    """Report monitor ports that another program holds, and a metrics address that a host does not have."""
    monitor = get_wanted_monitor(facts)
    if not monitor or not facts.pairs:
        return
    inventory_keys = {Port("tcp", monitor.port): "listen", Port("tcp", monitor.peer_port): "peer_port"}
    for name, end in facts.pairs.ends.items():
        installed = facts.hosts[name].monitor
        options = installed.options or monitor
        monitor_ports = () if installed.state in ("", "dead") else (options.port, options.peer_port)
        for taken in (taken for taken in end.taken if taken.port in inventory_keys):
            if taken.errno == "EADDRNOTAVAIL":
                yield warning(
                    "monitor.listen",
                    f"it does not have the address {taken.address}",
                    matters="nobody reaches its monitor's metrics there",
                    fix="write `listen: own` below `monitor:` in the inventory, for each host's own address",
                    host=name,
                )
            elif not (taken.port.number in monitor_ports and taken.process in PYTHON_PROCESS_NAMES):
                need = RequiredPort(taken.port, PYTHON_PROCESS_NAMES, "the monitor does not start without it")
                finding = _make_port_taken_error(name, taken, need)
                alternative_fix = (
                    f"; or change `{inventory_keys[taken.port]}:` below `monitor:` in the inventory"
                )
                yield soften_if_optional(facts, replace(finding, fix=finding.fix + alternative_fix))


def check_required_ports_free(facts: FleetFacts) -> list[Finding]:
    """Report required ports that another program holds."""
    findings: dict[tuple[str, Port], Finding] = {}
    for name, taken, need in find_required_ports_in_use(facts):
        if taken.process not in need.owners:
            findings.setdefault((name, taken.port), _make_port_taken_error(name, taken, need))
    return list(findings.values())


def find_required_ports_in_use(facts: FleetFacts) -> Iterator[tuple[str, TakenPort, RequiredPort]]:
    """Yield the host, the listener and the requirement for each required port on which something already
    listens."""
    if facts.pairs is None:
        return
    wanted = {need.port: need for need in list_required_ports(facts)}
    for name, end in facts.pairs.ends.items():
        yield from ((name, taken, wanted[taken.port]) for taken in end.taken if taken.port in wanted)


def _make_port_taken_error(name: str, taken: TakenPort, need: RequiredPort) -> Finding:
    holder = f"{taken.process} (pid {taken.pid})" if taken.process else "something that has no process"
    state = f"is taken by {holder}" if taken.errno == "EADDRINUSE" else f"can't be opened ({taken.errno})"
    return error(
        "ports.taken",
        f"{taken.port} at {taken.address} {state}",
        matters=need.matters,
        fix=f"`ss -Hlnp{taken.port.protocol[0]} sport = :{taken.port.number}` shows the program: stop it, or "
        "let it use another port",
        host=name,
    )
