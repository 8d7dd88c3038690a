"""The address at which a host's peers reach it: for VXLAN, the gossip and the store. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from ipaddress import IPv4Interface, IPv6Interface, ip_address
from types import MappingProxyType

from overweave.core.errors import Refused, refuse
from overweave.core.ip import is_ipv6
from overweave.core.model import Host, Tunnel
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.interfaces import Interface, Interfaces
from overweave.remote.facts.parsing import ip
from overweave.remote.facts.tunnel import INTERFACE

from .interface.advertise import ENGINE_PORT as ENGINE_PORT
from .interface.advertise import Advertise as Advertise
from .interface.lookup import backend_of
from .tunnel.interface import kept_address, tunnel_interfaces, tunnel_mtu

IPV4, IPV6 = "127.0.0.1", "::1"
"""A family, as an address of it."""
Hosts = Mapping[str, tuple[Host, Interfaces, str]]
"""By name: the host in the inventory, its interfaces, and the address that ssh connects to."""
IN_USE, GIVEN, OF_SSH = "the address that its overlay knows", "named by the inventory", "what ssh reaches"
BESIDE_NODES = "in one subnet with the swarm's nodes"
SHARED, OF_DEFAULT_ROUTE = "its only one in a subnet of all hosts", "the source of its default route"
INFERRED = (SHARED, OF_DEFAULT_ROUTE)
"""The reasons that count where ssh reaches a host at an address that is not its own."""


def _at(interface: Interface, address: str, why: str) -> Advertise:
    return Advertise(interface.name, address, interface.mtu, address, why)


def choose_addresses(
    hosts: Hosts, nodes: Mapping[str, str] = MappingProxyType({})
) -> tuple[dict[str, Advertise], list[Refused]]:
    """The advertise address of every host, and a refusal for each host without one.

    ``nodes``: the addresses of hosts that are in a swarm already, as the swarm knows them.

    The first of these that exists is taken:

    1. the address that the host's swarm knows
    2. the address or interface in the inventory
    3. an address in one subnet with all nodes of the swarm that the host joins
    4. the address that ssh connects to, if the host owns it and no other host has the same
    5. the only address in a subnet that all hosts share
    6. the source address of the default route, if no other host has the same; where several subnets are
       shared, only if it is in one of them

    The NAT address that Vagrant gives to every machine (10.0.2.15) is never taken, because all hosts have it.
    From 3 on, only addresses of one family count: that of the swarm's nodes, else `_family_of_new`.
    """
    nodes = {name: node for name, node in nodes.items() if node and not ip_address(node).is_loopback}
    family = family_of_swarm(nodes.values()) if nodes else _family_of_new(hosts.values())
    peers = [node for node in nodes.values() if is_ipv6(node) == is_ipv6(family)]
    owners = Counter(
        address for _, its, _ in hosts.values() for address in {str(a.ip) for a, _ in _usable(its, family)}
    )
    chosen: dict[str, Advertise] = {}
    refused: list[Refused] = []
    choice: Advertise | Refused
    for name, (host, interfaces, reached_at) in hosts.items():
        if own := interfaces.holding(nodes.get(name, "")):
            choice = _at(own, nodes[name], IN_USE)
        elif host.advertise is not None:
            choice = _as_in_inventory(name, host.advertise, interfaces, family, peers)
        elif nodes and name not in nodes and (near := _beside_nodes(interfaces, peers, owners, reached_at)):
            choice = near
        elif owners[reached_at] == 1 and (interface := interfaces.holding(reached_at)):
            choice = _at(interface, reached_at, OF_SSH)
        else:
            choice = _inferred(name, interfaces, owners, hosts, family)
            # The others reach this node at its router, so its own address need not be unique.
            if isinstance(choice, Refused) and name in nodes:
                choice = _egress(interfaces, family) or choice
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


def family_of_swarm(nodes: Collection[str]) -> str:
    """`IPV6` if most of the nodes' addresses are, else `IPV4`."""
    return IPV6 if 2 * sum(map(is_ipv6, nodes)) > len(nodes) else IPV4


def _family_of_new(hosts: Iterable[tuple[Host, Interfaces, str]]) -> str:
    """`IPV6` if the inventory names an IPv6 address to advertise, or if the hosts have no other."""
    families = set()
    for host, interfaces, _ in hosts:
        if is_ipv6(host.advertise or ""):
            return IPV6
        families |= {family for family in (IPV4, IPV6) if _usable(interfaces, family)}
    return IPV6 if families == {IPV6} else IPV4


def _beside_nodes(
    interfaces: Interfaces, nodes: list[str], owners: Counter[str], reached_at: str
) -> Advertise | None:
    """The address that a host has in one subnet with all nodes of a swarm. If there are several, the one that
    ssh connects to. None if that does not decide it."""
    fitting = [
        _at(interface, str(address.ip), BESIDE_NODES)
        for address, interface in _usable(interfaces, nodes[0])
        if owners[str(address.ip)] == 1 and all(ip_address(node) in address.network for node in nodes)
    ]
    fitting = [one for one in fitting if one.address == reached_at] or fitting
    return fitting[0] if len(fitting) == 1 else None


def _usable(interfaces: Interfaces, family: str) -> list[tuple[IPv4Interface | IPv6Interface, Interface]]:
    return [(a, i) for i in interfaces.all if not i.is_dockers for a in i.of_family(family)]


def _as_in_inventory(
    name: str, advertise: str, interfaces: Interfaces, family: str, nodes: list[str]
) -> Advertise | Refused:
    if is_ipv6(advertise) or (advertise[0].isdigit() and advertise.count(".") == 3):
        advertise = ip(advertise) or advertise
        if interface := interfaces.holding(advertise):
            return _at(interface, advertise, GIVEN)
        own = ", ".join(f"{a.ip} ({i.name})" for i in interfaces.all for a in i.of_family(advertise))
        what = f"advertise address {advertise} is not one of this host's"
        return Refused(what, host=name, hint=f"its own are: {own or 'none'}")
    interface = interfaces.named(advertise)
    if interface is None:
        names = ", ".join(i.name for i in interfaces.all if not i.is_dockers and i.name != "lo")
        return Refused(f"there is no interface {advertise}", host=name, hint=f"it has: {names}")
    candidates = list(interface.of_family(family))
    if not candidates:
        what = f"interface {advertise} has no {'IPv6' if family == IPV6 else 'IPv4'} address"
        return Refused(what, host=name, hint=f"see `ip address show {advertise}`")
    if family == IPV6:
        # An interface often has addresses of several prefixes.
        candidates.sort(key=lambda a: not any(ip_address(node) in a.network for node in nodes))
    return Advertise(advertise, str(candidates[0].ip), interface.mtu, advertise, GIVEN)


def _inferred(
    name: str, interfaces: Interfaces, owners: Counter[str], hosts: Hosts, family: str
) -> Advertise | Refused:
    if family == IPV6 and not _usable(interfaces, family):
        return Refused(
            "it has no IPv6 address, and the other hosts reach each other by IPv6",
            host=name,
            hint="give it one that they reach: all nodes of a swarm need addresses of one family",
        )
    others = [_usable(other, family) for key, (_, other, _) in hosts.items() if key != name]
    fitting = [
        _at(interface, str(address.ip), SHARED)
        for address, interface in _usable(interfaces, family)
        if owners[str(address.ip)] == 1
        and all(any(a.ip in address.network for a, _ in its) for its in others)
    ]
    if len(fitting) == 1:
        return fitting[0]
    default = _egress(interfaces, family)
    if default and owners[default.address] == 1 and (not fitting or default in fitting):
        return default
    if default and not fitting:
        twins = [key for key, (_, its, _) in hosts.items() if key != name and its.holding(default.address)]
        return Refused(
            f"the other hosts can't reach it at {default.address}, which {twins[0]} has, too",
            host=name,
            hint="`fab deploy-overlay --encrypt` connects hosts behind different routers; or name an address "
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


def addresses(facts: FleetFacts) -> tuple[dict[str, Advertise], list[Refused]]:
    """The advertise address of every host of a fleet, and a refusal for each host without one. With a tunnel,
    it is the address in there, even before the tunnel exists, unless the host keeps its own."""
    own, refused = underlay_addresses(facts)
    fleet = facts.fleet
    if fleet.tunnel is None:
        return own, refused
    inside = tunnel_interfaces(fleet, facts.hosts)
    mtu = tunnel_mtu(facts, (advertise.mtu for advertise in own.values()))
    chosen = {}
    for name in own:
        if name in inside and name in fleet.tunnel.keeping:
            chosen[name] = replace(own[name], mtu=mtu)
        elif name in inside:
            address = str(inside[name].ip)
            chosen[name] = Advertise(INTERFACE, address, mtu, address)
        else:
            refused.append(_no_room(fleet.tunnel, name))
    return chosen, refused


def known_addresses(facts: FleetFacts) -> dict[str, Advertise]:
    """As `addresses`, but raises the refusals."""
    chosen, refused = addresses(facts)
    refuse(refused)
    return chosen


def _no_room(tunnel: Tunnel, name: str) -> Refused:
    if tunnel.subnet is None:
        what = "no private range is free on all hosts for their addresses in the tunnel"
    else:
        what = f"the tunnel's range {tunnel.subnet} has no address left for it"
    hint = "name a larger one that no host needs: `underlay: {subnet: 10.213.0.0/22}` in the inventory"
    return Refused(what, host=name, hint=hint)


def underlay_addresses(facts: FleetFacts) -> tuple[dict[str, Advertise], list[Refused]]:
    """The address of every host outside of any tunnel, and a refusal for each host without one."""
    fleet, backend = facts.fleet, backend_of(facts.fleet)
    hosts = {host.name: facts.hosts[host.name] for host in fleet.hosts}
    if refusal := _needs_ipv4(facts):
        return {}, [refusal]
    if not fleet.tunnel:
        members = {
            n: h.advertised for n, h in hosts.items() if backend.keeps_addresses and backend.is_member(h)
        }
        return choose_addresses(
            {n: (fleet.host(n), h.interfaces, h.reached_at) for n, h in hosts.items()}, members
        )
    outside = {name: _without_tunnel(host.interfaces) for name, host in hosts.items()}
    given = {host.name: (host, outside[host.name], hosts[host.name].reached_at) for host in fleet.hosts}
    fixed = (h.name for h in fleet.hosts if backend.keeps_addresses or not h.advertise)
    kept = {name: kept_address(hosts[name]) for name in fixed if name in fleet.tunnel.keeping}
    chosen, refused = choose_addresses(given, kept)
    # The others may reach a host at its router. It only has to know where its packets leave.
    unknown = (h.name for h in fleet.hosts if h.name not in chosen and not h.advertise)
    egress = {name: own for name in unknown if (own := _egress(outside[name]))}
    found = chosen | egress
    refused = [refusal for refusal in refused if refusal.host and refusal.host not in egress]
    return {name: found[name] for name in hosts if name in found}, refused


def _needs_ipv4(facts: FleetFacts) -> Refused | None:
    """A refusal if hosts advertise IPv6 addresses, or would, where only IPv4 works."""
    fleet, ipv6 = facts.fleet, backend_of(facts.fleet).ipv6
    if ipv6 and not fleet.tunnel:
        return None
    hosts = [(host, facts.hosts[host.name].interfaces, "") for host in fleet.hosts]
    if ipv6 and any(is_ipv6(facts.hosts[name].advertised) for name in fleet.names):
        return Refused(
            "the swarm knows its nodes by IPv6, and the encrypted tunnel supports only IPv4",
            hint="leave the tunnel out; the engines encrypt the overlay themselves with "
            "`network: {options: {encrypted: ''}}` in the inventory",
        )
    if _family_of_new(hosts) == IPV4:
        return None
    what = "the encrypted tunnel" if fleet.tunnel else "an overlay with a cluster store"
    return Refused(
        f"hosts would advertise IPv6 addresses, and {what} needs IPv4",
        hint="name IPv4 addresses with `advertise:` in the inventory, or use a swarm without a tunnel",
    )


def _without_tunnel(interfaces: Interfaces) -> Interfaces:
    return replace(interfaces, all=tuple(i for i in interfaces.all if i.name != INTERFACE))


def _egress(interfaces: Interfaces, family: str = IPV4) -> Advertise | None:
    """The source address of the default route, as the kernel chooses it. For IPv6, the first address of
    that route's interface."""
    default = next((route for route in interfaces.routes if not route.destination.prefixlen), None)
    interface = interfaces.named(default.interface) if default else None
    if default is None or interface is None or interface.is_dockers or not interface.of_family(family):
        return None
    source = min(
        interface.of_family(family),
        key=lambda a: (str(a.ip) != default.source, not (default.router and default.router in a.network)),
    )
    return _at(interface, str(source.ip), OF_DEFAULT_ROUTE)


def vxlan_port(facts: FleetFacts) -> int:
    return backend_of(facts.fleet).vxlan_port(facts)


def own_addresses(facts: FleetFacts) -> set[str]:
    """All addresses that the hosts have or advertise."""
    hosts = facts.hosts.values()
    ipv6 = {str(a.ip) for host in hosts for interface in host.interfaces.all for a in interface.addresses6}
    return facts.ipv4_addresses | ipv6 | {a for host in hosts for a in (host.advertised, host.member.address)}
