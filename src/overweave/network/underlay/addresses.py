"""The address at which a host's peers reach it: for VXLAN, the gossip and the store. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Container, Mapping
from dataclasses import replace
from ipaddress import IPv4Interface, IPv6Interface, ip_address
from types import MappingProxyType

from overweave.core.errors import Refused, raise_refusals
from overweave.core.ip import is_ipv6, is_private_address
from overweave.core.model import Host, Tunnel
from overweave.fleet.interface.advertise import Advertise
from overweave.fleet.interface.lookup import backend_of
from overweave.remote.facts.base.parsing import normalize_ip
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.installed.tunnel import INTERFACE
from overweave.remote.facts.net.interfaces import Interface, Interfaces, Route

from .members import find_member_addresses
from .private_subnet import find_shared_private_addresses, is_public_address, list_own_subnets
from .tunnel_interface import assign_tunnel_addresses, choose_tunnel_mtu, get_kept_address

IPV4, IPV6 = "127.0.0.1", "::1"
"""A family, as an address of it."""
AddressCandidates = Mapping[str, tuple[Host, Interfaces, str]]
"""By name: the host in the inventory, its interfaces, and the address that ssh connects to."""
REASON_IN_USE, REASON_INVENTORY, REASON_SSH = (
    "the address that its overlay knows",
    "named by the inventory",
    "what ssh reaches",
)
REASON_SWARM_SUBNET = "in one subnet with the swarm's nodes"
REASON_SHARED_SUBNET, REASON_DEFAULT_ROUTE = (
    "its only one in a subnet of all hosts",
    "the source of its default route",
)
INFERRED_REASONS = (REASON_SHARED_SUBNET, REASON_DEFAULT_ROUTE)
"""The reasons that count where ssh reaches a host at an address that is not its own."""


def _make_advertise(interface: Interface, address: str, why: str) -> Advertise:
    """Describe an interface's address as the one that the host advertises, with ``why`` as the reason for the
    choice."""
    return Advertise(interface.name, address, interface.mtu, address, why)


def choose_addresses(
    hosts: AddressCandidates,
    nodes: Mapping[str, str] = MappingProxyType({}),
    members: Collection[str] = (),
    failed: Container[str] = (),
) -> tuple[dict[str, Advertise], list[Refused]]:
    """The advertise address of every host, and a refusal for each host without one.

    ``nodes``: the addresses of hosts that are in a swarm already, as the swarm knows them. ``members``:
    the addresses in use with any backend. ``failed``: those at which the hosts have not reached each other.

    The first of these that exists is taken:

    1. the address that the host's swarm knows
    2. the address or interface in the inventory
    3. an address in one subnet with all nodes of the swarm that the host joins
    4. the address that ssh connects to, if the host owns it and no other host has the same
    5. the only address in a subnet that all hosts share
    6. the source address of the default route, if no other host has the same; where several subnets are
       shared, only if it is in one of them

    The NAT address that Vagrant gives to every machine (10.0.2.15) is never taken, because all hosts have it.
    From 3 on, only addresses of one family count: that of the swarm's nodes, else `_choose_family`.
    """
    nodes = {name: node for name, node in nodes.items() if node and not ip_address(node).is_loopback}
    family = detect_swarm_family(nodes.values()) if nodes else _choose_family(hosts, members, failed)
    peers = [node for node in nodes.values() if is_ipv6(node) == is_ipv6(family)]
    owners = Counter(
        address
        for _, host_interfaces, _ in hosts.values()
        for address in {str(a.ip) for a, _ in _list_usable_addresses(host_interfaces, family)}
    )
    chosen: dict[str, Advertise] = {}
    refused: list[Refused] = []
    choice: Advertise | Refused
    for name, (host, interfaces, reached_at) in hosts.items():
        if node_interface := interfaces.find_by_address(nodes.get(name, "")):
            choice = _make_advertise(node_interface, nodes[name], REASON_IN_USE)
        elif host.advertise is not None:
            choice = _resolve_advertise_setting(name, host.advertise, interfaces, family, peers)
        elif (
            nodes
            and name not in nodes
            and (in_swarm_subnet := _find_swarm_subnet_address(interfaces, peers, owners, reached_at))
        ):
            choice = in_swarm_subnet
        elif owners[reached_at] == 1 and (interface := interfaces.find_by_address(reached_at)):
            choice = _make_advertise(interface, reached_at, REASON_SSH)
        else:
            choice = _infer_address(name, owners, hosts, family, failed)
            # The others reach this node at its router, so its own address need not be unique.
            if isinstance(choice, Refused) and name in nodes:
                choice = _find_default_route_source(interfaces, family) or choice
        if isinstance(choice, Refused):
            refused.append(choice)
        else:
            chosen[name] = choice
    counts = Counter(a.address for a in chosen.values())
    for address, count in counts.items():
        if count > 1:
            names = ", ".join(name for name, a in chosen.items() if a.address == address)
            hint = "give each host an address of its own with `advertise:` in the inventory"
            refused.append(Refused(f"{names} would all advertise {address}", hint=hint))
    return chosen, refused


def detect_swarm_family(nodes: Collection[str]) -> str:
    """Return `IPV6` if most of the nodes have IPv6 addresses, else `IPV4`."""
    return IPV6 if 2 * sum(map(is_ipv6, nodes)) > len(nodes) else IPV4


def _choose_family(hosts: AddressCandidates, members: Collection[str], failed: Container[str]) -> str:
    """Return `IPV6` if the inventory names an IPv6 address to advertise, and else the family of the addresses
    that ``members`` use. A new fleet gets `IPV6` only if some host lacks IPv4 and all have IPv6."""
    if any(is_ipv6(host.advertise or "") for host, _, _ in hosts.values()):
        return IPV6
    if known := [address for address in members if address and not ip_address(address).is_loopback]:
        return detect_swarm_family(known)
    families = {f for _, own, _ in hosts.values() for f in (IPV4, IPV6) if _list_usable_addresses(own, f)}
    all_have_ipv6 = all(
        any(host.advertise in (None, i.name) for _, i in _list_usable_addresses(interfaces, IPV6))
        for host, interfaces, _ in hosts.values()
    )
    needs_ipv6 = all_have_ipv6 and any(_lacks_ipv4(name, hosts, failed) for name in hosts)
    return IPV6 if families == {IPV6} or needs_ipv6 else IPV4


def _lacks_ipv4(name: str, hosts: AddressCandidates, failed: Container[str]) -> bool:
    """Return whether nothing suggests that a host reaches its peers by IPv4: neither ssh, nor a default
    route, nor a subnet. Hetzner's servers without IPv4 still have an address, a /32 that leads nowhere."""
    _, interfaces, reached_at = hosts[name]
    if _find_default_route(interfaces) or (
        not is_ipv6(reached_at) and interfaces.find_by_address(reached_at)
    ):
        return False
    subnets = [
        subnet
        for subnet, address, _ in list_own_subnets(interfaces, IPV4)
        if subnet.num_addresses > 1 and address not in failed
    ]
    peers = (_list_usable_addresses(other, IPV4) for key, (_, other, _) in hosts.items() if key != name)
    return not (subnets and all(any(a.ip in subnet for a, _ in own for subnet in subnets) for own in peers))


def _find_swarm_subnet_address(
    interfaces: Interfaces, nodes: list[str], owners: Counter[str], reached_at: str
) -> Advertise | None:
    """Return the host's address whose subnet contains all the swarm node addresses ``nodes``; None if
    there is no single such address.

    ``owners`` counts the hosts that have each address; an address that several hosts have is skipped.
    Among several candidates, ``reached_at``, the address that ssh connects to, wins.
    """
    candidates = [
        _make_advertise(interface, str(address.ip), REASON_SWARM_SUBNET)
        for address, interface in _list_usable_addresses(interfaces, nodes[0])
        if owners[str(address.ip)] == 1 and all(ip_address(node) in address.network for node in nodes)
    ]
    candidates = [candidate for candidate in candidates if candidate.address == reached_at] or candidates
    return candidates[0] if len(candidates) == 1 else None


def _list_usable_addresses(
    interfaces: Interfaces, family: str
) -> list[tuple[IPv4Interface | IPv6Interface, Interface]]:
    """Return a host's addresses of one family with their interfaces, except those on Docker's interfaces."""
    return [(a, i) for i in interfaces.all if not i.is_dockers for a in i.list_family_addresses(family)]


def _resolve_advertise_setting(
    name: str, advertise: str, interfaces: Interfaces, family: str, nodes: list[str]
) -> Advertise | Refused:
    """Turn a host's `advertise:` setting, an address or an interface name, into its address, or return a
    refusal if the host lacks it. For IPv6, a subnet shared with the Swarm ``nodes`` is preferred."""
    if is_ipv6(advertise) or (advertise[0].isdigit() and advertise.count(".") == 3):
        advertise = normalize_ip(advertise) or advertise
        if interface := interfaces.find_by_address(advertise):
            return _make_advertise(interface, advertise, REASON_INVENTORY)
        host_addresses = ", ".join(
            f"{a.ip} ({i.name})" for i in interfaces.all for a in i.list_family_addresses(advertise)
        )
        message = f"advertise address {advertise} is not one of this host's"
        return Refused(message, host=name, hint=f"its own are: {host_addresses or 'none'}")
    interface = interfaces.named(advertise)
    if interface is None:
        names = ", ".join(i.name for i in interfaces.all if not i.is_dockers and i.name != "lo")
        return Refused(f"there is no interface {advertise}", host=name, hint=f"it has: {names}")
    candidates = list(interface.list_family_addresses(family))
    if not candidates:
        message = f"interface {advertise} has no {'IPv6' if family == IPV6 else 'IPv4'} address"
        return Refused(message, host=name, hint=f"see `ip address show {advertise}`")
    if family == IPV6:
        # An interface often has addresses of several prefixes.
        candidates.sort(key=lambda a: not any(ip_address(node) in a.network for node in nodes))
    return Advertise(advertise, str(candidates[0].ip), interface.mtu, advertise, REASON_INVENTORY)


def _infer_address(
    name: str, owners: Counter[str], hosts: AddressCandidates, family: str, failed: Container[str]
) -> Advertise | Refused:
    """Choose the address that the host ``name`` advertises: its only address in a subnet shared by all
    ``hosts``, or else the source address of its default route. Return a refusal if there is no clear
    choice.

    ``owners`` counts the hosts that have each address; an address that several hosts have is never chosen.
    """
    interfaces = hosts[name][1]
    if family == IPV6 and not _list_usable_addresses(interfaces, family):
        return Refused(
            "it has no IPv6 address, and the other hosts reach each other by IPv6",
            host=name,
            hint="give it one that they reach: all nodes of a swarm need addresses of one family",
        )
    peer_addresses = [
        _list_usable_addresses(other, family) for key, (_, other, _) in hosts.items() if key != name
    ]
    fitting = [
        _make_advertise(interface, str(address.ip), REASON_SHARED_SUBNET)
        for address, interface in _list_usable_addresses(interfaces, family)
        if owners[str(address.ip)] == 1
        and all(any(a.ip in address.network for a, _ in peer_data) for peer_data in peer_addresses)
    ]
    if all(candidate.address in failed for candidate in fitting):
        fitting = []
    if family == IPV4 and _list_usable_addresses(interfaces, IPV6) and _lacks_ipv4(name, hosts, failed):
        return Refused(
            "it has no IPv4 route to the other hosts, and the fleet can't use IPv6",
            host=name,
            hint="give it a public IPv4 address, or put all hosts into one private network",
        )
    if len(fitting) == 1:
        return fitting[0]
    default = _find_default_route_source(interfaces, family)
    if default and owners[default.address] == 1 and (not fitting or default in fitting):
        return default
    if default and not fitting:
        same_address_hosts = [
            key
            for key, (_, peer_data, _) in hosts.items()
            if key != name and peer_data.find_by_address(default.address)
        ]
        return Refused(
            f"the other hosts can't reach it at {default.address}, which {same_address_hosts[0]} has, too",
            host=name,
            hint="`overweave deploy-overlay --encrypt` connects hosts behind different routers; or name an "
            "address "
            "that the others reach with `advertise:` in the inventory",
        )
    candidates = (
        ", ".join(f"{a.address} ({a.interface})" for a in fitting) or "none is in a subnet of all hosts"
    )
    return Refused(
        "it is not clear which address the other hosts reach",
        host=name,
        hint=f"give it with `advertise:` in the inventory; candidates: {candidates}",
    )


def choose_advertise_addresses(facts: FleetFacts) -> tuple[dict[str, Advertise], list[Refused]]:
    """Return the address that each host advertises to the others, and a refusal for each host without one.

    If the fleet has or is to get a WireGuard tunnel, hosts advertise their tunnel address, except those in
    ``fleet.tunnel.keeping``, which keep their underlay address.
    """
    underlay, refused = choose_underlay_addresses(facts)
    fleet = facts.fleet
    if fleet.tunnel is None:
        return underlay, refused
    tunnel_addresses = assign_tunnel_addresses(fleet, facts.hosts)
    mtu = choose_tunnel_mtu(facts, (advertise.mtu for advertise in underlay.values()))
    chosen = {}
    for name in underlay:
        if name in tunnel_addresses and name in fleet.tunnel.keeping:
            chosen[name] = replace(underlay[name], mtu=mtu)
        elif name in tunnel_addresses:
            address = str(tunnel_addresses[name].ip)
            chosen[name] = Advertise(INTERFACE, address, mtu, address)
        else:
            refused.append(_refuse_no_tunnel_address(fleet.tunnel, name))
    return chosen, refused


def require_advertise_addresses(facts: FleetFacts) -> dict[str, Advertise]:
    """Return the advertise address of every host, or raise the refusals of `choose_advertise_addresses`."""
    chosen, refused = choose_advertise_addresses(facts)
    raise_refusals(refused)
    return chosen


def _refuse_no_tunnel_address(tunnel: Tunnel, name: str) -> Refused:
    """Return the refusal for a host that gets no WireGuard address, because the tunnel's subnet is full or no
    subnet is free."""
    if tunnel.subnet is None:
        message = "no private range is free on all hosts for their addresses in the tunnel"
    else:
        message = f"the tunnel's range {tunnel.subnet} has no address left for it"
    hint = "name a larger one that no host needs: `underlay: {subnet: 10.213.0.0/22}` in the inventory"
    return Refused(message, host=name, hint=hint)


def choose_underlay_addresses(facts: FleetFacts) -> tuple[dict[str, Advertise], list[Refused]]:
    """Return every host's address outside of any tunnel, and a refusal for each host without one."""
    fleet, backend = facts.fleet, backend_of(facts.fleet)
    hosts = {host.name: facts.hosts[host.name] for host in fleet.hosts}
    if refusal := _refuse_unsupported_ipv6(facts):
        return {}, [refusal]
    candidates, in_use = _list_candidates(facts), find_member_addresses(facts).values()
    if not fleet.tunnel:
        members = {
            n: h.advertised
            for n, h in hosts.items()
            if backend.traits.keeps_addresses and backend.is_member(h)
        }
        chosen, refused = choose_addresses(candidates, members, in_use, fleet.failed_addresses)
        chosen = _prefer_private_addresses(facts, chosen, _choose_fleet_family(facts))
        return chosen, [refusal for refusal in refused if refusal.host not in chosen]
    underlay_interfaces = {name: interfaces for name, (_, interfaces, _) in candidates.items()}
    fixed = (h.name for h in fleet.hosts if backend.traits.keeps_addresses or not h.advertise)
    kept = {name: get_kept_address(hosts[name]) for name in fixed if name in fleet.tunnel.keeping}
    chosen, refused = choose_addresses(candidates, kept, in_use, fleet.failed_addresses)
    # The others may reach a host at its router. It only has to know where its packets leave.
    unknown = (h.name for h in fleet.hosts if h.name not in chosen and not h.advertise)
    egress = {
        name: route_source
        for name in unknown
        if (route_source := _find_default_route_source(underlay_interfaces[name]))
    }
    found = chosen | egress
    if rest := [h.name for h in fleet.hosts if h.name not in found and not h.advertise]:
        shared = find_shared_private_addresses(underlay_interfaces, {}, IPV4, fleet.failed_addresses)
        found |= {name: shared[name] for name in rest if name in shared}
    refused = [refusal for refusal in refused if refusal.host and refusal.host not in found]
    return {name: found[name] for name in hosts if name in found}, refused


def _list_candidates(facts: FleetFacts) -> AddressCandidates:
    """Return the hosts with their interfaces outside the fleet's tunnel."""
    hosts = [(host, facts.hosts[host.name]) for host in facts.fleet.hosts]
    return {
        host.name: (
            host,
            _exclude_tunnel_interface(found.interfaces) if facts.fleet.tunnel else found.interfaces,
            found.reached_at,
        )
        for host, found in hosts
    }


def _choose_fleet_family(facts: FleetFacts) -> str:
    members = find_member_addresses(facts).values()
    return _choose_family(_list_candidates(facts), members, facts.fleet.failed_addresses)


def _prefer_private_addresses(
    facts: FleetFacts, chosen: Mapping[str, Advertise], family: str
) -> dict[str, Advertise]:
    """Return the ``chosen`` addresses, with private ones in place of public or missing ones where that is
    possible.

    A member keeps its private address, and one with a public address rules the others' out. New hosts take a
    private subnet that all hosts share.
    """
    fleet = facts.fleet
    interfaces = {name: facts.hosts[name].interfaces for name in fleet.names}
    public = {name for name, a in chosen.items() if is_public_address(a.address, interfaces[name])}
    missing = [host for host in fleet.hosts if host.name not in chosen]
    if not (public or missing):
        return dict(chosen)
    fixed = {name: a for name, a in chosen.items() if a.why in (REASON_IN_USE, REASON_INVENTORY)}
    for name, address in find_member_addresses(facts).items():
        if name in fixed or not (interface := interfaces[name].find_by_address(address)):
            continue
        if name in chosen and not (name in public and is_private_address(address)):
            fixed[name] = chosen[name]
        elif not fleet.host(name).advertise:
            fixed[name] = _make_advertise(interface, address, REASON_IN_USE)
    found = {**chosen, **fixed}
    if not any(host.advertise for host in missing) and (missing or len(fleet.names) > 1):
        # If only some hosts have no address, the subnet of the others comes first.
        for staying in (fixed,) if public else (found, fixed):
            addresses = {name: advertise.address for name, advertise in staying.items()}
            if shared := find_shared_private_addresses(interfaces, addresses, family, fleet.failed_addresses):
                found |= shared
                break
    return {name: found[name] for name in fleet.names if name in found}


def _refuse_unsupported_ipv6(facts: FleetFacts) -> Refused | None:
    """Return a refusal if hosts advertise IPv6 addresses, or would, where only IPv4 works."""
    fleet, traits = facts.fleet, backend_of(facts.fleet).traits
    if traits.ipv6 and not fleet.tunnel:
        return None
    use_ipsec = (
        "leave the tunnel out; the engines encrypt the overlay themselves with "
        "`network: {options: {encrypted: ''}}` in the inventory, which is the default on public addresses"
    )
    if traits.encrypts_networks and any(is_ipv6(facts.hosts[name].advertised) for name in fleet.names):
        return Refused(
            "the swarm knows its nodes by IPv6, and the encrypted tunnel supports only IPv4", hint=use_ipsec
        )
    if _choose_fleet_family(facts) == IPV4:
        return None
    feature = "the encrypted tunnel" if fleet.tunnel else "an overlay with a cluster store"
    use_swarm = "use `--backend swarm`, which encrypts public IPv6 with IPsec"
    return Refused(
        f"hosts would advertise IPv6 addresses, and {feature} needs IPv4",
        hint="give the hosts IPv4 addresses that reach each other, and name them with `advertise:` in the "
        f"inventory; or {use_ipsec if traits.encrypts_networks else use_swarm}",
    )


def _exclude_tunnel_interface(interfaces: Interfaces) -> Interfaces:
    return replace(interfaces, all=tuple(i for i in interfaces.all if i.name != INTERFACE))


def _find_default_route_source(interfaces: Interfaces, family: str = IPV4) -> Advertise | None:
    """Return the source address of the default route, as the kernel chooses it. For IPv6 it is the first
    address of that route's interface."""
    default = _find_default_route(interfaces)
    interface = interfaces.named(default.interface) if default else None
    if family == IPV6 and not (interface and interface.addresses6):
        # The facts have only the routes of IPv4.
        public = [
            (a, i) for a, i in _list_usable_addresses(interfaces, IPV6) if not is_private_address(str(a.ip))
        ]
        if len({i.name for _, i in public}) == 1:
            return _make_advertise(public[0][1], str(public[0][0].ip), REASON_DEFAULT_ROUTE)
    if (
        default is None
        or interface is None
        or interface.is_dockers
        or not interface.list_family_addresses(family)
    ):
        return None
    source = min(
        interface.list_family_addresses(family),
        key=lambda a: (str(a.ip) != default.source, not (default.router and default.router in a.network)),
    )
    return _make_advertise(interface, str(source.ip), REASON_DEFAULT_ROUTE)


def _find_default_route(interfaces: Interfaces) -> Route | None:
    return next((route for route in interfaces.routes if not route.destination.prefixlen), None)


def get_vxlan_port(facts: FleetFacts) -> int:
    return backend_of(facts.fleet).vxlan_port(facts)


def collect_fleet_addresses(facts: FleetFacts) -> set[str]:
    """Return all addresses that the hosts have or advertise."""
    hosts = facts.hosts.values()
    ipv6 = {str(a.ip) for host in hosts for interface in host.interfaces.all for a in interface.addresses6}
    return facts.ipv4_addresses | ipv6 | {a for host in hosts for a in (host.advertised, host.member.address)}
