"""The paths between hosts: what does not arrive, and what could not be measured."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache

from overweave.core.findings import Finding, error, note, warning
from overweave.core.model import Fleet
from overweave.network.driver.data_path import ENGINE_PROCESS_NAMES, GOSSIP, GOSSIP_ISSUES
from overweave.network.engines.restarts import RESTART_BY_HAND
from overweave.network.required_ports import (
    get_monitor_peer_port,
    get_vxlan_udp_port,
    list_required_ports,
    list_vxlan_udp_ports,
)
from overweave.network.underlay.addresses import INFERRED_REASONS, choose_advertise_addresses
from overweave.network.underlay.expected_routes import find_vpn_interfaces
from overweave.network.units.monitor import soften_if_optional
from overweave.remote.agent import NO_PYTHON
from overweave.remote.facts.between.paths import MeasuredPath, PairFacts
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.fleet import FleetFacts

from . import foreign_vxlan
from .directions import (
    Direction,
    DirectionGroup,
    format_directions,
    format_name_list,
    group_failing_directions,
)
from .firewall import find_flows_dropped_by_rules


def check_paths_measured(facts: FleetFacts) -> Iterator[Finding]:
    """Report hosts whose paths, or whose VXLAN traffic, could not be measured."""
    # Other checks report a port that is taken, and a kernel that can't create a VXLAN link anywhere.
    reported = {finding.host for finding in foreign_vxlan.check_vxlan_port_conflicts(facts)}
    reported |= {name for name, machine in facts.machines.items() if machine.kernel.links.get("vxlan")}
    for name, end in facts.pairs.ends.items() if facts.pairs else ():
        if end.lost:
            yield warning(
                "pairs.measured",
                f"the paths from and to it were not measured: {end.lost}",
                matters=f"a firewall between the hosts would be seen only after the deployment "
                f"({GOSSIP_ISSUES})",
                fix="install python3 there" if end.lost == NO_PYTHON else "try `overweave preflight` again",
                host=name,
            )
        elif end.no_vxlan and name not in reported:
            yield _explain_vxlan_setup_failure(name, end.no_vxlan, get_vxlan_udp_port(facts))


def _explain_vxlan_setup_failure(name: str, why: str, port: Port) -> Finding:
    why = why.partition(" Command failed")[0]
    if "use" in why.lower():
        return error(
            "pairs.vxlan-port",
            f"{port} is taken by something other than a VXLAN device: {why}",
            matters="the engine's overlay needs it and fails with `address already in use`",
            fix=f"see `ss -Hlnup sport = :{port.number}`, and `ip -d link` in each network namespace for "
            "a tunnel device",
            host=name,
        )
    if "namespace" in why or "not permitted" in why:
        return warning(
            "pairs.measured",
            f"VXLAN was not measured: {why}",
            matters="the engine needs network namespaces, too",
            fix="see `unshare -n true` on the host",
            host=name,
        )
    return error(
        "pairs.vxlan-device",
        f"the kernel can't make a VXLAN device: {why}",
        matters="without one there is no overlay on this host (libnetwork#1166)",
        fix="`modprobe vxlan`; if there is no such module, install those of the running kernel",
        host=name,
    )


def check_path_reachability(facts: FleetFacts) -> Iterator[Finding]:
    """Report the traffic that does not get from one host to another. A direction in which nothing arrives
    gets a single finding."""
    fleet, pairs = facts.fleet, facts.pairs
    if pairs is None:
        return
    # Judging firewall rules is the slowest check, and needed only if something does not arrive.
    dropped_by_rules = cache(lambda: find_flows_dropped_by_rules(facts))
    vxlan_port = get_vxlan_udp_port(facts)
    vital = {*list_vxlan_udp_ports(facts), *(need.port for need in list_required_ports(facts) if need.vital)}
    dead_directions = {
        d
        for d, path in pairs.paths.items()
        if is_path_dead(replace(path, underlay=None) if _pings_bypass_tunnel(fleet, d) else path)
    }
    # A firewall rule drops everything that is needed there, and has a finding.
    explained_directions = {
        d
        for d in dead_directions
        if all((*d, port) in dropped_by_rules() for port in vital & {vxlan_port, *pairs.paths[d].ports})
    }
    for group in group_failing_directions(dead_directions - explained_directions, pairs.paths):
        yield _adapt_fix_to_tunnel(fleet, _make_dead_path_error(facts, pairs, group))
    live_paths = {d: path for d, path in pairs.paths.items() if d not in dead_directions}
    # Without a return path, no connection works and no program's answer arrives.
    two_way = {d: path for d, path in live_paths.items() if d[::-1] not in dead_directions}

    def check_port(port: Port, matters: str) -> Iterator[Finding]:
        """Report the host pairs between which a port is blocked, unless a known firewall rule explains it.
        ``matters`` describes the impact."""
        relevant = live_paths if port == vxlan_port else two_way
        open_by_direction = {
            d: open_ for d, path in relevant.items() if (open_ := path.passes(port, vxlan_port)) is not None
        }
        blocked = [
            d for d, open_ in open_by_direction.items() if not open_ and (*d, port) not in dropped_by_rules()
        ]
        stale_listeners = dict.fromkeys(
            to for _, to in blocked if _has_stale_gossip_listener(facts, to, port)
        )
        for name in stale_listeners:
            seen = f"{port}: its engine still listens there for a swarm that it has left"
            yield error(
                _format_port_check_name(port),
                seen,
                matters=matters,
                fix=RESTART_BY_HAND,
                host=name,
            )
        for group in group_failing_directions(
            [d for d in blocked if d[1] not in stale_listeners], open_by_direction
        ):
            yield _adapt_fix_to_tunnel(
                fleet, _make_blocked_port_error(pairs, group, port, matters, vxlan_port)
            )

    yield from check_port(vxlan_port, f"names resolve and nothing answers ({GOSSIP_ISSUES})")
    closed_optional_ports: dict[Direction, list[Port]] = {}
    for need in list_required_ports(facts):
        if need.vital:
            yield from check_port(need.port, need.matters)
        else:
            for direction in [
                d for d, path in two_way.items() if path.passes(need.port, vxlan_port) is False
            ]:
                closed_optional_ports.setdefault(direction, []).append(need.port)
    if monitors := get_monitor_peer_port(facts):
        yield from (soften_if_optional(facts, found) for found in check_port(monitors.port, monitors.matters))
    if closed_optional_ports:
        yield _make_optional_ports_note(fleet, closed_optional_ports)


def _format_port_check_name(port: Port) -> str:
    """Return the ID of the finding for a blocked port, such as "pairs.tcp-7946"."""
    return f"pairs.{port.protocol}-{port.number}"


def _adapt_fix_to_tunnel(fleet: Fleet, finding: Finding) -> Finding:
    """If the fleet has a tunnel, replace a finding's fix with the advice to open the tunnel's port.

    Firewalls between the hosts see only that port, and the other ports must stay closed there.
    """
    if not fleet.tunnel:
        return finding
    fix = f"let UDP {fleet.tunnel.port} pass between the hosts: see the firewalls and routers between them"
    return replace(finding, fix=fix)


def _has_stale_gossip_listener(facts: FleetFacts, name: str, port: Port) -> bool:
    """Return whether Docker on host ``name`` still holds this gossip port after `docker swarm leave`. Such
    a port looks blocked: the listener expects the former swarm's encryption, and ignores probes."""
    engine, unit = facts.engines.get(name), facts.hosts[name].unit
    if not engine or engine.swarm or not isinstance(unit, DockerUnit) or unit.uses_store:
        return False
    ends = facts.pairs.ends if facts.pairs else {}
    return any(taken.port == port and taken.process in ENGINE_PROCESS_NAMES for taken in ends[name].taken)


def is_path_dead(path: MeasuredPath) -> bool:
    """Return whether several kinds of probe were sent on a path, and none arrived."""
    arrivals = [pings.arrived for pings in (path.underlay, path.vxlan) if pings is not None]
    return len(arrivals) + len(path.ports) > 1 and not any(arrivals) and "ok" not in path.ports.values()


def _pings_bypass_tunnel(fleet: Fleet, direction: Direction) -> bool:
    """Return whether pings from one host to another travel outside the WireGuard tunnel.

    If the target still advertises its underlay address, only the overlay's ports are routed through the
    tunnel.
    """
    return bool(fleet.tunnel and direction[1] in fleet.tunnel.keeping)


def _make_dead_path_error(facts: FleetFacts, pairs: PairFacts, group: DirectionGroup) -> Finding:
    """Build the error for a group of host pairs between which no packet arrives at all."""
    targets = format_name_list(
        [pairs.ends[to].address for to in dict.fromkeys(to for _, to in group.directions)]
    )
    vpn = find_vpn_interfaces(facts).get(group.directions[0][0])
    other_address = "set `advertise:` in the inventory to an address that they reach"
    reach_hint = f"see that the VPN of {vpn} is up on both hosts" if vpn else other_address
    bypass = _pings_bypass_tunnel(facts.fleet, group.directions[0])
    seen = f"nothing arrives, no VXLAN, no gossip{'' if bypass else ', no echo'}"
    everywhere = [need for need in list_required_ports(facts) if need.everywhere]
    control = "TCP and UDP 7946" if GOSSIP[0] in everywhere else everywhere[0].port
    ports = ", ".join(map(str, (*list_vxlan_udp_ports(facts), control)))
    fix = f"do the other hosts reach {targets}? If not, {reach_hint}. If so, let firewalls pass {ports}"
    advertised = choose_advertise_addresses(facts)[0]
    if not vpn and any(
        advertised[name].why in INFERRED_REASONS
        for pair in group.directions
        for name in pair
        if name in advertised
    ):
        seen = f"the hosts don't reach each other at their own addresses ({targets}): {seen}"
        fix = (
            "if they are in different networks, `overweave deploy-overlay --encrypt` connects them at the "
            f"addresses that ssh reaches. If they are in one, let its security group pass {ports} between "
            f"them, or {other_address}"
        )
    return error(
        "pairs.path",
        _append_directions(group, seen),
        matters="all other hosts have to reach the address that a host advertises (moby#17248, moby#27647)",
        fix=fix,
        host=group.host,
        peer=group.peer,
    ).about(group.peers)


def _append_directions(group: DirectionGroup, problem: str) -> str:
    """Append the affected directions to a problem's text, unless the finding's host and peer already give
    them."""
    if group.one_way:
        return f"{problem}; one way: from {group.peer} to {group.host} it is fine"
    if group.peer:
        return problem
    if group.host:
        direction_text = {
            (True, True): "from it and to it, with all of its peers",
            (True, False): "to it, from all of its peers",
        }.get((group.has_inbound, group.has_outbound), "from it, to all of its peers")
        return f"{problem}: {direction_text} ({format_name_list(group.peers)})"
    count = len(group.directions)
    return f"{problem}, in {count} directions: {format_directions(group.directions)}"


def _make_blocked_port_error(
    pairs: PairFacts, group: DirectionGroup, port: Port, matters: str, vxlan_port: Port
) -> Finding:
    """Build the error for a port that is blocked between a group of host pairs. ``matters`` describes the
    impact."""
    results = {pairs.paths[d].ports.get(port, "") for d in group.directions}
    symptom = (
        "VXLAN frames do not arrive"
        if port == vxlan_port
        else ", ".join(sorted(PROBE_RESULT_TEXTS.get(r, r) for r in results))
    )
    return error(
        "pairs.vxlan" if port == vxlan_port else _format_port_check_name(port),
        _append_directions(group, f"{port}: {symptom}"),
        matters=matters,
        fix=_format_open_port_fix(pairs, group, port, "EPERM" in results),
        host=group.host,
        peer=group.peer,
    ).about(group.peers)


PROBE_RESULT_TEXTS = {
    "silent": "no answer",
    "mute": "the connection opens, but no data passes",
    "ECONNREFUSED": "refused",
    "EHOSTUNREACH": "rejected on the path (EHOSTUNREACH)",
    "EPERM": "forbidden by the sender's own firewall (EPERM)",
}


def _format_open_port_fix(
    pairs: PairFacts, group: DirectionGroup, port: Port, is_blocked_by_sender: bool
) -> str:
    """Return advice that says between which hosts a blocked port has to be opened.

    It includes no firewall command, because the blocking rule is unknown. Known rules get findings of
    their own.
    """
    advice = (
        "the sender's own firewall drops it, by a rule that could not be judged"
        if is_blocked_by_sender
        else "check what filters between the hosts, such as a security group"
    )
    if not group.peer:
        return f"open {port} {f'for {group.host}' if group.host else 'between the hosts'}: {advice}"
    ends = (pairs.ends[name] for name in (group.host, group.peer))
    a, b = (end.address if port == Port("udp", pairs.vxlan) else end.control or end.address for end in ends)
    return f"open {port} from {a} to {b}: {advice}"


def _make_optional_ports_note(fleet: Fleet, closed_by_direction: Mapping[Direction, list[Port]]) -> Finding:
    """Build the note about cluster store ports that are blocked between hosts, but that the current set of
    servers does not need."""
    closed = sorted({port for ports in closed_by_direction.values() for port in ports})
    return note(
        "pairs.store-peers",
        f"{format_name_list([str(port) for port in closed])} closed: "
        f"{format_directions(closed_by_direction)}",
        matters="nothing needs them while the store has one server; several servers need them"
        if len(fleet.servers) == 1
        else "nothing needs them while the store is in one place",
    )
