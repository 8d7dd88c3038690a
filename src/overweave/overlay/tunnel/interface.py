"""The address and the MTU of each host in the tunnel: those that it has, or is to get. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

from overweave.core.model import WIREGUARD_OVERHEAD, Fleet, Tunnel
from overweave.overlay.free_subnets import free_tunnel_subnet
from overweave.overlay.interface.lookup import (
    load_data_paths,
)
from overweave.remote.facts.docker_unit import Unit
from overweave.remote.facts.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.parsing import ipv4
from overweave.remote.facts.tunnel import INTERFACE, TunnelFacts

ROOM = 4
"""How many addresses the range has for each present host."""


def resolve_tunnel(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """The fleet with the port and the range of its tunnel.

    Hosts that have a tunnel keep it, even if nobody asks for one: an overlay that is encrypted stays so.
    """
    there = next((s for name in fleet.names if (s := hosts[name].tunnel.settings)), None)
    tunnel = fleet.tunnel
    if there and tunnel in (None, Tunnel()):
        tunnel = Tunnel(there.port)
    if tunnel is None:
        return fleet
    subnet = tunnel.subnet or (there.address.network if there else None)
    if subnet is None:
        length = min(24, 32 - (ROOM * len(fleet.hosts)).bit_length())
        subnet = free_tunnel_subnet(FleetFacts(fleet, hosts), length)
    keeping = _keeping({name: hosts[name] for name in fleet.names}, there.address.network if there else None)
    return replace(fleet, tunnel=replace(tunnel, subnet=subnet, keeping=tunnel.keeping | keeping))


def _keeping(hosts: Mapping[str, HostFacts], inside: IPv4Network | None) -> set[str]:
    """Hosts that their overlay knows by their own addresses, and new ones that the others can know so, too:
    then all can leave the tunnel again without a restart. ``inside``: the range of the existing tunnel."""
    keeping, new = set(), []
    for name, host in hosts.items():
        if any(path.keeps_address_in_tunnel(host) for path in load_data_paths()) and not is_in_overlay(host):
            keeping.add(name)
        elif settings := host.tunnel.settings:
            if settings.keeps:
                keeping.add(name)
        elif not is_in_overlay(host):
            new.append(name)
        elif not (inside and ipv4(host.advertised) and IPv4Address(host.advertised) in inside):
            keeping.add(name)
    kept = [IPv4Address(address) for name in keeping if (address := kept_address(hosts[name]))]
    return keeping | {name for name in new if keeping and _is_beside(hosts[name], kept)}


def is_in_overlay(host: HostFacts) -> bool:
    """Whether a host's engine is in a swarm or has a cluster store, even while it is down."""
    if isinstance(host.unit, Unit) and host.unit.will_use_store:
        return True
    engine = host.engine
    if isinstance(engine, Engine) and engine.running:
        return engine.member.there
    return host.node_certificate is not None


def kept_address(host: HostFacts) -> str:
    """The address outside of the tunnel by which the overlay knows a host now; "" for none."""
    return host.tunnel.settings.keeps if host.tunnel.settings else ipv4(host.advertised)


def _is_beside(host: HostFacts, others: Collection[IPv4Address]) -> bool:
    """Whether no router seems to hide a host: ssh reaches it at its own address, or it shares a subnet."""
    own = (a.network for i in host.interfaces.all if not i.is_dockers for a in i.addresses)
    return bool(host.interfaces.holding(host.reached_at)) or any(a in net for net in own for a in others)


def tunnel_interfaces(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> dict[str, IPv4Interface]:
    """The address of each host in the tunnel. Hosts for which the range has no room are left out."""
    subnet = fleet.tunnel.subnet if fleet.tunnel else None
    chosen: dict[str, IPv4Interface] = {}
    for name in fleet.names:
        settings = hosts[name].tunnel.settings
        # A cloned machine has the address of its original.
        if settings and settings.address not in chosen.values():
            chosen[name] = settings.address
    # Hosts that were not named have addresses, too. One that was installed anew gets its own back.
    keys = {host.tunnel.key for host in hosts.values()}
    others = {e.host: e for name in fleet.names for e in hosts[name].tunnel.entries if e.key not in keys}
    for name in fleet.names:
        if name not in chosen and subnet and name in others and (own := ipv4(others.pop(name).allowed[0])):
            chosen[name] = IPv4Interface((own, subnet.prefixlen))
    known = (ipv4(a) for name in fleet.names for e in hosts[name].tunnel.entries for a in e.allowed)
    taken = {a.ip for a in chosen.values()} | {IPv4Address(address) for address in known if address}
    free = (address for address in subnet.hosts() if address not in taken) if subnet else iter(())
    for name in fleet.names:
        if name not in chosen and subnet and (address := next(free, None)):
            chosen[name] = IPv4Interface((address, subnet.prefixlen))
    return {name: chosen[name] for name in fleet.names if name in chosen}


def tunnels_of(facts: FleetFacts) -> dict[str, TunnelFacts]:
    return {name: facts.hosts[name].tunnel for name in facts.fleet.names}


def inner_addresses(facts: FleetFacts) -> dict[str, str]:
    """`tunnel_interfaces` without prefix lengths."""
    return {name: str(own.ip) for name, own in tunnel_interfaces(facts.fleet, facts.hosts).items()}


def tunnel_mtu(facts: FleetFacts, sizes: Iterable[int]) -> int:
    """The MTU of the tunnel. ``sizes`` are those of the interfaces below it."""
    fleet = facts.fleet
    there = [s.mtu for name in fleet.names if (s := facts.hosts[name].tunnel.settings)]
    if fleet.tunnel and fleet.tunnel.keeping:
        # The networks that exist keep their size, so the tunnel keeps the MTU of the interfaces, and its own
        # packets are fragmented where needed.
        return min(there or sizes, default=1500)
    if there and not fleet.network.mtu:
        return min(there)
    measured = facts.bottleneck.mtu if facts.bottleneck else None
    below = fleet.network.mtu or min([*sizes, *([measured] if measured else [])], default=1500)
    return below - WIREGUARD_OVERHEAD


def in_user_space(host: HostFacts) -> bool:
    """Whether wireguard-go runs a host's tunnel, or would. It is many times slower than the kernel."""
    return not host.tunnel.tools.kernel


def is_up(host: HostFacts) -> bool:
    """Whether a host's tunnel runs. An interface that is set down, or has lost its address, has no route."""
    routed = any(route.interface == INTERFACE for route in host.interfaces.routes)
    return host.tunnel.active and host.tunnel.running is not None and routed
