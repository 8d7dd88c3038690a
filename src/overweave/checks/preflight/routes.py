"""Do packets to the peers, and to the containers on Docker's bridges, take the right route?

A VXLAN device of an overlay has no address of its own, so the route to a peer chooses the source. The peer's
kernel drops frames from another address than its FDB entry has (vxlan_snoop in drivers/net/vxlan).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from overweave.agent.model.docker_insides import GATEWAY_BRIDGE
from overweave.core.findings import Finding, error, warning
from overweave.fleet.interface.lookup import backend_of
from overweave.network.underlay.expected_routes import map_address_owners
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.net.routing import MAIN_TABLE, NO_ROUTE, Routing, Traffic, UnexpectedRoute
from overweave.remote.steps import abbreviate_names

from .addresses import VIRTUALBOX_NAT_ADDRESS

PERSIST_HINT = "add the same to its network settings, or it ends with the next boot"
TUNNEL_RULE_PRIORITY = 4789
"""The priority of the rules in tunnel-routes.sh."""
MAX_RULE_ADDRESSES = 8
"""For more addresses than this, a rule names their subnet."""


def check_routes(facts: FleetFacts, failing_pairs: Collection[tuple[str, str]] = ()) -> Iterator[Finding]:
    """Report wrong or missing routes to peers and to Docker's bridges. This needs ``facts.machines``.

    ``failing_pairs`` has the pairs of hosts between which packets are known to get lost. A route between them
    that is unusual, but could work, is then an error.
    """
    routings = {name: machine.routing for name, machine in facts.machines.items() if machine.routing.detours}
    if not routings:
        return
    names, behind_routers = map_address_owners(facts), backend_of(facts.fleet).routers(facts)
    paths = facts.pairs.paths if facts.pairs else {}
    lost = {*failing_pairs, *(pair for pair, path in paths.items() if path.vxlan and not path.vxlan.arrived)}
    for host, routing in routings.items():
        for detour in _find_peer_detours(routing):
            peers = [names.get(address, address) for address in detour.addresses]
            is_failing = any((host, peer) in lost or (peer, host) in lost for peer in peers)
            translated = host in behind_routers or detour.flow.source in routing.snat
            if finding := _judge_peer_detour(
                facts, host, detour, peers, is_failing=is_failing, has_nat=translated
            ):
                yield finding.about(peers)
        yield from (
            _make_bridge_route_finding(host, routing, d)
            for d in routing.detours
            if d.flow.traffic is Traffic.BRIDGE
        )


def _find_peer_detours(routing: Routing) -> Iterator[UnexpectedRoute]:
    """Yield the unexpected routes to peers, with each address only once.

    A route that diverts a peer's VXLAN mostly diverts its gossip, too.
    """
    seen: set[str] = set()
    for detour in routing.detours:
        flow, direct = detour.flow, detour.direct
        if flow.traffic is Traffic.BRIDGE or flow.source == VIRTUALBOX_NAT_ADDRESS:
            continue
        # The tunnel's checks report a route of its own that is gone, and a deployment writes it again.
        if flow.interface == INTERFACE and direct is None:
            continue
        # WireGuard works by any route and from any address. Only a neighbour is hardly meant to be far away.
        diverted = detour.taken.failure or detour.taken.interface in routing.tunnels
        if flow.traffic is Traffic.WIREGUARD and not (diverted and direct and not direct.gateway):
            continue
        if new_addresses := tuple(address for address in detour.addresses if address not in seen):
            seen.update(new_addresses)
            yield replace(detour, addresses=new_addresses)


def _judge_peer_detour(
    facts: FleetFacts,
    host: str,
    detour: UnexpectedRoute,
    peers: Sequence[str],
    *,
    is_failing: bool,
    has_nat: bool,
) -> Finding | None:
    """Return the finding for an unexpected route to peers, or None if the route is harmless.

    ``has_nat`` means that NAT may correct a wrong source address.
    """
    flow, taken, routing = detour.flow, detour.taken, facts.machines[host].routing
    destinations, cut_off = (
        abbreviate_names(detour.addresses),
        f"it is cut off from {abbreviate_names(peers)}",
    )
    if flow.traffic is Traffic.WIREGUARD and not is_failing:
        # wireguard-go keeps sending by the interface where a peer's packets arrived.
        cut_off += ", at the latest when its tunnel starts again"
    if taken.failure:
        seen = f"{host} has no route to {destinations}{_format_lookup_failure(detour)}"
        return error("route.peer", seen, matters=cut_off, fix=_format_route_fix(routing, detour), host=host)
    wrong_source = taken.source not in ("", flow.source)
    if taken.interface == flow.interface:
        if (has_nat or not backend_of(facts.fleet).data_path.takes_source_from_route) and not is_failing:
            return None
        return error(
            "addresses.source",
            f"it sends to {abbreviate_names(peers)} from {taken.source}, and is known by {flow.source}",
            matters="their kernels drop its VXLAN frames (moby/moby#37536)",
            fix=_format_route_fix(routing, detour),
            host=host,
        )
    seen = (
        f"{host} sends to {destinations} by {taken.interface}{_format_table_suffix(detour)}, "
        f"not by {flow.interface}"
    )
    fix = _format_route_fix(routing, detour) + _suggest_advertise_interface(facts, host, detour)
    if _is_dropped_by_reverse_path_filter(facts, host, detour, peers) and (is_failing or not facts.pairs):
        seen += f", and its strict rp_filter drops their packets on {flow.interface}"
        return error("route.peer", seen, matters=cut_off, fix=fix, host=host)
    if is_failing or (
        wrong_source and not has_nat and not _does_tunnel_detour_work(facts, host, detour, peers)
    ):
        return error("route.peer", seen, matters=cut_off, fix=fix, host=host)
    if detour.direct is None and flow.interface not in routing.tunnels:
        # The address is on an interface that leads nowhere, as where routers learn it by BGP.
        return None
    matters = "answers come back by another path, where a firewall may drop them (moby/moby#17248)"
    return warning("addresses.interface", seen, matters=matters, fix=fix, host=host)


def _is_dropped_by_reverse_path_filter(
    facts: FleetFacts, host: str, detour: UnexpectedRoute, peers: Sequence[str]
) -> bool:
    """Return whether ``peers`` send to the interface that the host bypasses, which then drops that."""
    return (
        detour.direct is not None
        and detour.flow.family_option != "-6"
        and detour.flow.traffic is not Traffic.WIREGUARD
        and facts.machines[host].forwarding.filters_strictly(detour.flow.interface)
        and all(
            peer in facts.machines and not any(_find_peer_detours(facts.machines[peer].routing))
            for peer in peers
        )
    )


def _does_tunnel_detour_work(
    facts: FleetFacts, host: str, detour: UnexpectedRoute, peers: Sequence[str]
) -> bool:
    """Return whether WireGuard packets were measured to reach all ``peers``, although they take an unexpected
    route."""
    reached: Mapping[tuple[str, str], object] = {}
    if facts.survey:
        reached = facts.survey.reached
    elif facts.pairs:
        reached = {pair: path for pair, path in facts.pairs.paths.items() if path.vxlan}
    return detour.flow.traffic is Traffic.WIREGUARD and all((host, peer) in reached for peer in peers)


def _make_bridge_route_finding(host: str, routing: Routing, detour: UnexpectedRoute) -> Finding:
    """Build the finding for a missing or wrong route to the containers on a Docker bridge."""
    bridge, taken = detour.flow.interface, detour.taken
    if taken.failure:
        seen = (
            f"{host} has no route to {abbreviate_names(detour.addresses)} on "
            f"{bridge}{_format_lookup_failure(detour)}"
        )
    else:
        route = (
            f"{detour.prefix or abbreviate_names(detour.addresses)} dev "
            f"{taken.interface}{_format_table_suffix(detour)}"
        )
        seen = f"the route {route} takes the packets for {bridge}"
    # The containers of every overlay leave their host by the gateway bridge.
    return (error if bridge == GATEWAY_BRIDGE else warning)(
        "route.bridge",
        seen,
        matters="containers with such an address get no answers from outside, and their published ports "
        "are dead",
        fix=_format_route_fix(routing, detour),
        host=host,
    )


def _format_table_suffix(detour: UnexpectedRoute) -> str:
    """Return " (table NAME)" for a route that is not in the main routing table, else an empty string."""
    return "" if detour.taken.table == MAIN_TABLE else f" (table {detour.taken.table})"


def _format_lookup_failure(detour: UnexpectedRoute) -> str:
    """Return a message suffix that says how a route lookup failed; empty if there simply was no route."""
    return "" if detour.taken.failure == NO_ROUTE else f": the lookup ends in `{detour.taken.failure}`"


def _format_route_fix(routing: Routing, detour: UnexpectedRoute) -> str:
    """Return instructions that route only the affected addresses back to the expected interface. A VPN keeps
    all other traffic."""
    flow, taken, direct, first_address = detour.flow, detour.taken, detour.direct, detour.addresses[0]
    ip = "ip -6" if flow.family_option == "-6" else "ip"
    if taken.failure not in ("", NO_ROUTE):
        return (
            f"`{ip} route show table all match {first_address}; {ip} rule` there shows the route or rule: "
            "remove it"
        )
    if direct is None and flow.interface in routing.tunnels:
        return (
            f"{flow.interface} has no route to {first_address}: see that the VPN is up on both hosts, "
            "and lists both"
        )
    if direct is None:
        add = (
            "add a route there: "
            f"`{ip} route add {first_address} via ROUTER dev {flow.interface} src {flow.source}`"
        )
        # A rule of this type fails a lookup with the same error as a missing route.
        return f"{add}; if it has one, look for `unreachable` in `{ip} rule`" if taken.failure else add
    use_subnet = flow.traffic is Traffic.BRIDGE or (
        len(detour.addresses) > MAX_RULE_ADDRESSES and not direct.gateway
    )
    priority = routing.priorities.get((flow.family_option, taken.table))
    if priority and taken.table != direct.table and not taken.failure:
        targets = [direct.prefix] if use_subnet and "/" in direct.prefix else detour.addresses
        # Before the rules of an overlay that has moved into the tunnel, a wider one would lead it out again.
        port_selector = (
            f" {flow.port_selector}"
            if flow.traffic is Traffic.WIREGUARD and priority <= TUNNEL_RULE_PRIORITY
            else ""
        )
        rule = f"{ip} rule add pref {priority - 1} to $to{port_selector} lookup {direct.table}"
        return f"`{_format_shell_loop(targets, rule)}` there; {PERSIST_HINT}"
    table = "" if taken.table == MAIN_TABLE else f" table {taken.table}"
    if flow.traffic is Traffic.BRIDGE:
        return (
            f"`{ip} route del {detour.prefix or first_address} dev {taken.interface}{table}` there, and keep "
            "what added it from adding it again; if the host needs that route, "
            "recreate the bridge's network with another `--subnet`"
        )
    via = f"via {'inet6 ' if ':' in direct.gateway else ''}{direct.gateway} " if direct.gateway else ""
    route = f"{ip} route replace $to {via}dev {flow.interface} src {flow.source}{table}"
    return f"`{_format_shell_loop(detour.addresses, route)}` there; {PERSIST_HINT}"


def _format_shell_loop(addresses: Sequence[str], command: str) -> str:
    """Return shell text that runs ``command`` once for each address, which it refers to as $to."""
    if len(addresses) == 1:
        return command.replace("$to", addresses[0])
    return f"for to in {' '.join(addresses)}; do {command}; done"


def _suggest_advertise_interface(facts: FleetFacts, host: str, detour: UnexpectedRoute) -> str:
    """Return a hint to set `advertise:` to the interface that reaches the peers directly; empty if a VPN or a
    swarm decides the host's address."""
    flow, taken = detour.flow, detour.taken
    is_fixed = facts.fleet.tunnel or facts.hosts[host].member.active
    in_vpn = {flow.interface, taken.interface} & facts.machines[host].routing.tunnels
    if is_fixed or in_vpn or taken.gateway or taken.source in ("", flow.source):
        return ""
    return f". Or set `advertise: {taken.interface}` for it in the inventory"
