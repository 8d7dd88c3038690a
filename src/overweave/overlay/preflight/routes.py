"""Do packets to the peers, and to the containers on Docker's bridges, take the right route?

A VXLAN device of an overlay has no address of its own, so the route to a peer chooses the source. The peer's
kernel drops frames from another address than its FDB entry has (vxlan_snoop in drivers/net/vxlan).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from overweave.core.findings import Finding, error, warning
from overweave.overlay.flows import owners
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.routing import MAIN, NO_ROUTE, Detour, Routing, Traffic
from overweave.remote.facts.tunnel import INTERFACE
from overweave.remote.steps import some
from overweave.remote.steps.networks import GATEWAY_BRIDGE

from .addresses import NAT

KEEP = "add the same to its network settings, or it ends with the next boot"
TUNNEL_RULES = 4789
"""The priority of the rules in tunnel-routes.sh."""
MANY = 8
"""For more addresses than this, a rule names their subnet."""


def findings(facts: FleetFacts, red: Collection[tuple[str, str]] = ()) -> Iterator[Finding]:
    """All findings about routes. They need ``facts.machines``.

    ``red``: pairs of hosts between which packets are known to get lost. A route between them that is unusual,
    but could work, is then an error.
    """
    routings = {name: machine.routing for name, machine in facts.machines.items() if machine.routing.detours}
    if not routings:
        return
    names, behind_routers = owners(facts), backend_of(facts.fleet).routers(facts)
    paths = facts.pairs.paths if facts.pairs else {}
    lost = {*red, *(pair for pair, path in paths.items() if path.vxlan and not path.vxlan.arrived)}
    for host, routing in routings.items():
        for detour in _to_peers(routing):
            peers = [names.get(address, address) for address in detour.addresses]
            is_red = any((host, peer) in lost or (peer, host) in lost for peer in peers)
            translated = host in behind_routers or detour.flow.source in routing.snat
            if finding := _peer(facts, host, detour, peers, is_red=is_red, translated=translated):
                yield finding.about(peers)
        yield from (_bridge(host, routing, d) for d in routing.detours if d.flow.traffic is Traffic.BRIDGE)


def _to_peers(routing: Routing) -> Iterator[Detour]:
    """Each address once: a route that takes its VXLAN mostly takes its gossip, too."""
    seen: set[str] = set()
    for detour in routing.detours:
        flow, direct = detour.flow, detour.direct
        if flow.traffic is Traffic.BRIDGE or flow.source == NAT:
            continue
        # The tunnel's checks report a route of its own that is gone, and a deployment writes it again.
        if flow.interface == INTERFACE and direct is None:
            continue
        # WireGuard works by any route and from any address. Only a neighbour is hardly meant to be far away.
        diverted = detour.taken.failure or detour.taken.interface in routing.tunnels
        if flow.traffic is Traffic.WIREGUARD and not (diverted and direct and not direct.gateway):
            continue
        if new := tuple(address for address in detour.addresses if address not in seen):
            seen.update(new)
            yield replace(detour, addresses=new)


def _peer(
    facts: FleetFacts, host: str, detour: Detour, peers: Sequence[str], *, is_red: bool, translated: bool
) -> Finding | None:
    """``translated``: NAT may set a wrong source right."""
    flow, taken, routing = detour.flow, detour.taken, facts.machines[host].routing
    to, cut_off = some(detour.addresses), f"it is cut off from {some(peers)}"
    if flow.traffic is Traffic.WIREGUARD and not is_red:
        # wireguard-go keeps sending by the interface where a peer's packets arrived.
        cut_off += ", at the latest when its tunnel starts again"
    if taken.failure:
        seen = f"{host} has no route to {to}{_failure(detour)}"
        return error("route.peer", seen, matters=cut_off, fix=_remedy(routing, detour), host=host)
    wrong_source = taken.source not in ("", flow.source)
    if taken.interface == flow.interface:
        if (translated or not backend_of(facts.fleet).data_path.takes_source_from_route) and not is_red:
            return None
        return error(
            "addresses.source",
            f"it sends to {some(peers)} from {taken.source}, and is known by {flow.source}",
            matters="their kernels drop its VXLAN frames (moby/moby#37536)",
            fix=_remedy(routing, detour),
            host=host,
        )
    seen = f"{host} sends to {to} by {taken.interface}{_table(detour)}, not by {flow.interface}"
    fix = _remedy(routing, detour) + _other_address(facts, host, detour)
    if is_red or (wrong_source and not translated and not _works(facts, host, detour, peers)):
        return error("route.peer", seen, matters=cut_off, fix=fix, host=host)
    if detour.direct is None and flow.interface not in routing.tunnels:
        # The address is on an interface that leads nowhere, as where routers learn it by BGP.
        return None
    matters = "answers come back by another path, where a firewall may drop them (moby/moby#17248)"
    return warning("addresses.interface", seen, matters=matters, fix=fix, host=host)


def _works(facts: FleetFacts, host: str, detour: Detour, peers: Sequence[str]) -> bool:
    """Whether the tunnel's packets were seen to arrive in spite of their detour."""
    reached: Mapping[tuple[str, str], object] = {}
    if facts.survey:
        reached = facts.survey.reached
    elif facts.pairs:
        reached = {pair: path for pair, path in facts.pairs.paths.items() if path.vxlan}
    return detour.flow.traffic is Traffic.WIREGUARD and all((host, peer) in reached for peer in peers)


def _bridge(host: str, routing: Routing, detour: Detour) -> Finding:
    bridge, taken = detour.flow.interface, detour.taken
    if taken.failure:
        seen = f"{host} has no route to {some(detour.addresses)} on {bridge}{_failure(detour)}"
    else:
        route = f"{detour.prefix or some(detour.addresses)} dev {taken.interface}{_table(detour)}"
        seen = f"the route {route} takes the packets for {bridge}"
    # The containers of every overlay leave their host by the gateway bridge.
    return (error if bridge == GATEWAY_BRIDGE else warning)(
        "route.bridge",
        seen,
        matters="containers with such an address get no answers from outside, and their published ports "
        "are dead",
        fix=_remedy(routing, detour),
        host=host,
    )


def _table(detour: Detour) -> str:
    return "" if detour.taken.table == MAIN else f" (table {detour.taken.table})"


def _failure(detour: Detour) -> str:
    return "" if detour.taken.failure == NO_ROUTE else f": the lookup ends in `{detour.taken.failure}`"


def _remedy(routing: Routing, detour: Detour) -> str:
    """Leads only these addresses back to the expected interface. A VPN keeps all else."""
    flow, taken, direct, first = detour.flow, detour.taken, detour.direct, detour.addresses[0]
    ip = "ip -6" if flow.family == "-6" else "ip"
    if taken.failure not in ("", NO_ROUTE):
        return (
            f"`{ip} route show table all match {first}; {ip} rule` there shows the route or rule: remove it"
        )
    if direct is None and flow.interface in routing.tunnels:
        return (
            f"{flow.interface} has no route to {first}: see that the VPN is up on both hosts, and lists both"
        )
    if direct is None:
        add = f"add a route there: `{ip} route add {first} via ROUTER dev {flow.interface} src {flow.source}`"
        # A rule of this type fails a lookup with the same error as a missing route.
        return f"{add}; if it has one, look for `unreachable` in `{ip} rule`" if taken.failure else add
    whole = flow.traffic is Traffic.BRIDGE or (len(detour.addresses) > MANY and not direct.gateway)
    priority = routing.priorities.get((flow.family, taken.table))
    if priority and taken.table != direct.table and not taken.failure:
        targets = [direct.prefix] if whole and "/" in direct.prefix else detour.addresses
        # Before the rules of an overlay that has moved into the tunnel, a wider one would lead it out again.
        only = (
            f" {flow.port_selector}" if flow.traffic is Traffic.WIREGUARD and priority <= TUNNEL_RULES else ""
        )
        rule = f"{ip} rule add pref {priority - 1} to $to{only} lookup {direct.table}"
        return f"`{_for_each(targets, rule)}` there; {KEEP}"
    table = "" if taken.table == MAIN else f" table {taken.table}"
    if flow.traffic is Traffic.BRIDGE:
        return (
            f"`{ip} route del {detour.prefix or first} dev {taken.interface}{table}` there, and keep what "
            "added it from adding it again; if the host needs that route, recreate the bridge's network with "
            "another `--subnet`"
        )
    via = f"via {'inet6 ' if ':' in direct.gateway else ''}{direct.gateway} " if direct.gateway else ""
    route = f"{ip} route replace $to {via}dev {flow.interface} src {flow.source}{table}"
    return f"`{_for_each(detour.addresses, route)}` there; {KEEP}"


def _for_each(addresses: Sequence[str], command: str) -> str:
    if len(addresses) == 1:
        return command.replace("$to", addresses[0])
    return f"for to in {' '.join(addresses)}; do {command}; done"


def _other_address(facts: FleetFacts, host: str, detour: Detour) -> str:
    """Offers the interface that has the peers as neighbours, unless a VPN or a swarm decides the address."""
    flow, taken = detour.flow, detour.taken
    is_fixed = facts.fleet.tunnel or facts.hosts[host].member.active
    in_vpn = {flow.interface, taken.interface} & facts.machines[host].routing.tunnels
    if is_fixed or in_vpn or taken.gateway or taken.source in ("", flow.source):
        return ""
    return f". Or set `advertise: {taken.interface}` for it in the inventory"
