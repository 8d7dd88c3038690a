"""The paths between hosts: what does not arrive, and what could not be measured."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache

from overweave.core.findings import Finding, error, note, warning
from overweave.core.model import Fleet
from overweave.overlay.addresses import INFERRED, addresses
from overweave.overlay.driver.data_path import ENGINE, GOSSIP, GOSSIP_ISSUES
from overweave.overlay.flows import in_vpn
from overweave.remote.agent import NO_PYTHON
from overweave.remote.facts.between.paths import PairFacts, Path
from overweave.remote.facts.between.report import Port
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.fleet import FleetFacts

from . import foreign_vxlan
from .directions import Direction, Group, arrows, groups, some_names
from .firewall import explained
from .needed_ports import needs, peer_need, vxlan_udp_port, vxlan_udp_ports


def measured(facts: FleetFacts) -> Iterator[Finding]:
    # Other checks report a port that is taken, and a kernel that can't create a VXLAN link anywhere.
    reported = {finding.host for finding in foreign_vxlan.ports(facts)}
    reported |= {name for name, machine in facts.machines.items() if machine.kernel.links.get("vxlan")}
    for name, end in facts.pairs.ends.items() if facts.pairs else ():
        if end.lost:
            yield warning(
                "pairs.measured",
                f"the paths from and to it were not measured: {end.lost}",
                matters=f"a firewall between the hosts would be seen only after the deployment "
                f"({GOSSIP_ISSUES})",
                fix="install python3 there" if end.lost == NO_PYTHON else "try `fab preflight` again",
                host=name,
            )
        elif end.no_vxlan and name not in reported:
            yield _no_vxlan(name, end.no_vxlan, vxlan_udp_port(facts))


def _no_vxlan(name: str, why: str, port: Port) -> Finding:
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


def paths(facts: FleetFacts) -> Iterator[Finding]:
    """What does not get from one host to another. A direction where nothing arrives gets a single finding."""
    fleet, pairs = facts.fleet, facts.pairs
    if pairs is None:
        return
    # Judging firewall rules is the slowest check, and needed only if something does not arrive.
    dropped_by_rules = cache(lambda: explained(facts))
    frames = vxlan_udp_port(facts)
    vital = {*vxlan_udp_ports(facts), *(need.port for need in needs(facts) if need.vital)}
    nothing = {
        d
        for d, path in pairs.paths.items()
        if nothing_arrives(replace(path, underlay=None) if _pings_bypass_tunnel(fleet, d) else path)
    }
    # A firewall rule drops everything that is needed there, and has a finding.
    without = {
        d
        for d in nothing
        if all((*d, port) in dropped_by_rules() for port in vital & {frames, *pairs.paths[d].ports})
    }
    for group in groups(nothing - without, pairs.paths):
        yield _in_tunnel(fleet, _no_path(facts, pairs, group))
    rest = {d: path for d, path in pairs.paths.items() if d not in nothing}
    # Without a return path, no connection works and no program's answer arrives.
    two_way = {d: path for d, path in rest.items() if d[::-1] not in nothing}

    def check(port: Port, matters: str) -> Iterator[Finding]:
        relevant = rest if port == frames else two_way
        known = {d: open_ for d, path in relevant.items() if (open_ := path.passes(port, frames)) is not None}
        dead = [d for d, open_ in known.items() if not open_ and (*d, port) not in dropped_by_rules()]
        stuck = dict.fromkeys(to for _, to in dead if _listens_for_a_swarm(facts, to, port))
        for name in stuck:
            seen = f"{port}: its engine still listens there for a swarm that it has left"
            yield error(_check_of(port), seen, matters=matters, fix="`systemctl restart docker`", host=name)
        for group in groups([d for d in dead if d[1] not in stuck], known):
            yield _in_tunnel(fleet, _blocked(pairs, group, port, matters, frames))

    yield from check(frames, f"names resolve and nothing answers ({GOSSIP_ISSUES})")
    spare: dict[Direction, list[Port]] = {}
    for need in filter(None, (*needs(facts), peer_need(facts))):
        if need.vital:
            yield from check(need.port, need.matters)
        else:
            for direction in [d for d, path in two_way.items() if path.passes(need.port, frames) is False]:
                spare.setdefault(direction, []).append(need.port)
    if spare:
        yield _closed_but_unneeded(fleet, spare)


def _check_of(port: Port) -> str:
    return f"pairs.{port.protocol}-{port.number}"


def _in_tunnel(fleet: Fleet, finding: Finding) -> Finding:
    """What is between the hosts sees only the tunnel's port, and the others must stay closed there."""
    if not fleet.tunnel:
        return finding
    fix = f"let UDP {fleet.tunnel.port} pass between the hosts: see the firewalls and routers between them"
    return replace(finding, fix=fix)


def _listens_for_a_swarm(facts: FleetFacts, name: str, port: Port) -> bool:
    """Whether an engine has kept a port of the gossip after `docker swarm leave`, as some do. That swarm's
    gossip was encrypted, so the engine does not answer."""
    engine, unit = facts.engines.get(name), facts.hosts[name].unit
    if not engine or engine.swarm or not isinstance(unit, Unit) or unit.uses_store:
        return False
    ends = facts.pairs.ends if facts.pairs else {}
    return any(taken.port == port and taken.process in ENGINE for taken in ends[name].taken)


def nothing_arrives(path: Path) -> bool:
    travels = [travel.arrived for travel in (path.underlay, path.vxlan) if travel is not None]
    return len(travels) + len(path.ports) > 1 and not any(travels) and "ok" not in path.ports.values()


def _pings_bypass_tunnel(fleet: Fleet, direction: Direction) -> bool:
    """To a host that keeps its own address, only the overlay's ports are routed through the tunnel."""
    return bool(fleet.tunnel and direction[1] in fleet.tunnel.keeping)


def _no_path(facts: FleetFacts, pairs: PairFacts, group: Group) -> Finding:
    targets = some_names([pairs.ends[to].address for to in dict.fromkeys(to for _, to in group.directions)])
    vpn = in_vpn(facts).get(group.directions[0][0])
    other_address = "set `advertise:` in the inventory to an address that they reach"
    reach = f"see that the VPN of {vpn} is up on both hosts" if vpn else other_address
    bypass = _pings_bypass_tunnel(facts.fleet, group.directions[0])
    seen = f"nothing arrives, no VXLAN, no gossip{'' if bypass else ', no echo'}"
    everywhere = [need for need in needs(facts) if need.everywhere]
    control = "TCP and UDP 7946" if GOSSIP[0] in everywhere else everywhere[0].port
    ports = ", ".join(map(str, (*vxlan_udp_ports(facts), control)))
    fix = f"do the other hosts reach {targets}? If not, {reach}. If so, let firewalls pass {ports}"
    own = addresses(facts)[0]
    if not vpn and any(
        own[name].why in INFERRED for pair in group.directions for name in pair if name in own
    ):
        seen = f"the hosts don't reach each other at their own addresses ({targets}): {seen}"
        fix = (
            "if they are in different networks, `fab deploy-overlay --encrypt` connects them at the "
            f"addresses that ssh reaches. If they are in one, let its security group pass {ports} between "
            f"them, or {other_address}"
        )
    return error(
        "pairs.path",
        _where(group, seen),
        matters="all other hosts have to reach the address that a host advertises (moby#17248, moby#27647)",
        fix=fix,
        host=group.host,
        peer=group.peer,
    ).about(group.peers)


def _where(group: Group, what: str) -> str:
    """What is wrong, and where, unless the finding's host and peer already say it."""
    if group.one_way:
        return f"{what}; one way: from {group.peer} to {group.host} it is fine"
    if group.peer:
        return what
    if group.host:
        which = {
            (True, True): "from it and to it, with all of its peers",
            (True, False): "to it, from all of its peers",
        }.get((group.into, group.out_of), "from it, to all of its peers")
        return f"{what}: {which} ({some_names(group.peers)})"
    count = len(group.directions)
    return f"{what}, in {count} directions: {arrows(group.directions)}"


def _blocked(pairs: PairFacts, group: Group, port: Port, matters: str, frames: Port) -> Finding:
    results = {pairs.paths[d].ports.get(port, "") for d in group.directions}
    how = (
        "VXLAN frames do not arrive" if port == frames else ", ".join(sorted(HOW.get(r, r) for r in results))
    )
    return error(
        "pairs.vxlan" if port == frames else _check_of(port),
        _where(group, f"{port}: {how}"),
        matters=matters,
        fix=_where_to_open(pairs, group, port, "EPERM" in results),
        host=group.host,
        peer=group.peer,
    ).about(group.peers)


HOW = {
    "silent": "no answer",
    "mute": "the connection opens, but no data passes",
    "ECONNREFUSED": "refused",
    "EHOSTUNREACH": "rejected on the path (EHOSTUNREACH)",
    "EPERM": "forbidden by the sender's own firewall (EPERM)",
}


def _where_to_open(pairs: PairFacts, group: Group, port: Port, forbidden: bool) -> str:
    """No rule of a host certainly drops the packets, or it would have the finding. So there is no command."""
    where = (
        "the sender's own firewall drops it, by a rule that could not be judged"
        if forbidden
        else "check what filters between the hosts, such as a security group"
    )
    if not group.peer:
        return f"open {port} {f'for {group.host}' if group.host else 'between the hosts'}: {where}"
    ends = (pairs.ends[name] for name in (group.host, group.peer))
    a, b = (end.address if port == Port("udp", pairs.vxlan) else end.control or end.address for end in ends)
    return f"open {port} from {a} to {b}: {where}"


def _closed_but_unneeded(fleet: Fleet, spare: Mapping[Direction, list[Port]]) -> Finding:
    closed = sorted({port for ports in spare.values() for port in ports})
    return note(
        "pairs.store-peers",
        f"{some_names([str(port) for port in closed])} closed: {arrows(spare)}",
        matters="nothing needs them while the store has one server; several servers need them"
        if len(fleet.servers) == 1
        else "nothing needs them while the store is in one place",
    )
