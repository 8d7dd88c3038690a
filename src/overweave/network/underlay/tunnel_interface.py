"""The address and the MTU of each host in the tunnel: those that it has, or is to get. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

from overweave.core.model import WIREGUARD_OVERHEAD, Fleet, Tunnel
from overweave.fleet.interface.lookup import load_data_paths
from overweave.remote.facts.base.parsing import normalize_ipv4
from overweave.remote.facts.docker.docker_unit import DockerUnit
from overweave.remote.facts.docker.engine import Engine
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.tunnel import INTERFACE, TunnelFacts

from .free_subnets import find_free_tunnel_subnet

ADDRESSES_PER_HOST = 4
"""How many addresses the range has for each present host."""


def resolve_tunnel(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> Fleet:
    """Return the fleet with the port and the subnet of its tunnel filled in.

    Hosts that have a tunnel keep it, even if nobody asks for one: an overlay that is encrypted stays so.
    """
    installed = next((s for name in fleet.names if (s := hosts[name].tunnel.settings)), None)
    tunnel = fleet.tunnel
    if installed and tunnel in (None, Tunnel()):
        tunnel = Tunnel(installed.port)
    if tunnel is None:
        return fleet
    subnet = tunnel.subnet or (installed.address.network if installed else None)
    if subnet is None:
        length = min(24, 32 - (ADDRESSES_PER_HOST * len(fleet.hosts)).bit_length())
        subnet = find_free_tunnel_subnet(FleetFacts(fleet, hosts), length)
    keeping = _find_hosts_keeping_address(
        {name: hosts[name] for name in fleet.names}, installed.address.network if installed else None
    )
    return replace(fleet, tunnel=replace(tunnel, subnet=subnet, keeping=tunnel.keeping | keeping))


def _find_hosts_keeping_address(
    hosts: Mapping[str, HostFacts], tunnel_subnet: IPv4Network | None
) -> set[str]:
    """Return the hosts that are to advertise their underlay address rather than their WireGuard address.

    These are the hosts that the overlay already knows by the underlay address. If there are any, new hosts
    that are directly reachable do the same, so that the fleet can later drop the tunnel without restarting
    Docker. ``tunnel_subnet`` is the subnet of the existing tunnel, if any.
    """
    keeping, new_hosts = set(), []
    for name, host in hosts.items():
        if any(path.keeps_address_in_tunnel(host) for path in load_data_paths()) and not is_in_overlay(host):
            keeping.add(name)
        elif settings := host.tunnel.settings:
            if settings.keeps:
                keeping.add(name)
        elif not is_in_overlay(host):
            new_hosts.append(name)
        elif not (
            tunnel_subnet
            and normalize_ipv4(host.advertised)
            and IPv4Address(host.advertised) in tunnel_subnet
        ):
            keeping.add(name)
    kept_addresses = [IPv4Address(address) for name in keeping if (address := get_kept_address(hosts[name]))]
    return keeping | {
        name for name in new_hosts if keeping and _is_directly_reachable(hosts[name], kept_addresses)
    }


def is_in_overlay(host: HostFacts) -> bool:
    """Whether a host's engine is in a swarm or has a cluster store, even while it is down."""
    if isinstance(host.unit, DockerUnit) and host.unit.will_use_store:
        return True
    engine = host.engine
    if isinstance(engine, Engine) and engine.running:
        return engine.member.there
    return host.node_certificate is not None


def get_kept_address(host: HostFacts) -> str:
    """Return the address outside the tunnel by which the overlay knows a host now; empty if there is none."""
    return host.tunnel.settings.keeps if host.tunnel.settings else normalize_ipv4(host.advertised)


def _is_directly_reachable(host: HostFacts, peer_addresses: Collection[IPv4Address]) -> bool:
    """Return whether a host appears not to be behind NAT: it owns the address that ssh connects to, or it
    shares a subnet with one of ``peer_addresses``."""
    subnets = (a.network for i in host.interfaces.all if not i.is_dockers for a in i.addresses)
    return bool(host.interfaces.find_by_address(host.reached_at)) or any(
        a in net for net in subnets for a in peer_addresses
    )


def assign_tunnel_addresses(fleet: Fleet, hosts: Mapping[str, HostFacts]) -> dict[str, IPv4Interface]:
    """Return the address that each host has, or is to get, in the tunnel. Hosts for which the subnet has no
    room are left out."""
    subnet = fleet.tunnel.subnet if fleet.tunnel else None
    chosen: dict[str, IPv4Interface] = {}
    for name in fleet.names:
        settings = hosts[name].tunnel.settings
        # A cloned machine has the address of its original.
        if settings and settings.address not in chosen.values():
            chosen[name] = settings.address
    # Hosts that were not named have addresses, too. One that was installed anew gets its own back.
    keys = {host.tunnel.key for host in hosts.values()}
    orphaned_entries = {
        e.host: e for name in fleet.names for e in hosts[name].tunnel.entries if e.key not in keys
    }
    for name in fleet.names:
        if (
            name not in chosen
            and subnet
            and name in orphaned_entries
            and (former_address := normalize_ipv4(orphaned_entries.pop(name).allowed[0]))
        ):
            chosen[name] = IPv4Interface((former_address, subnet.prefixlen))
    peer_addresses = (
        normalize_ipv4(a) for name in fleet.names for e in hosts[name].tunnel.entries for a in e.allowed
    )
    taken = {a.ip for a in chosen.values()} | {IPv4Address(address) for address in peer_addresses if address}
    free = (address for address in subnet.hosts() if address not in taken) if subnet else iter(())
    for name in fleet.names:
        if name not in chosen and subnet and (address := next(free, None)):
            chosen[name] = IPv4Interface((address, subnet.prefixlen))
    return {name: chosen[name] for name in fleet.names if name in chosen}


def get_tunnels_by_host(facts: FleetFacts) -> dict[str, TunnelFacts]:
    return {name: facts.hosts[name].tunnel for name in facts.fleet.names}


def get_tunnel_ips(facts: FleetFacts) -> dict[str, str]:
    """Return each host's address in the tunnel, without its prefix length."""
    return {
        name: str(address.ip) for name, address in assign_tunnel_addresses(facts.fleet, facts.hosts).items()
    }


def choose_tunnel_mtu(facts: FleetFacts, interface_mtus: Iterable[int]) -> int:
    """Return the MTU for the tunnel. ``interface_mtus`` are those of the interfaces below it."""
    fleet = facts.fleet
    installed_mtus = [s.mtu for name in fleet.names if (s := facts.hosts[name].tunnel.settings)]
    if fleet.tunnel and fleet.tunnel.keeping:
        # The networks that exist keep their size, so the tunnel keeps the MTU of the interfaces, and its own
        # packets are fragmented where needed.
        return min(installed_mtus or interface_mtus, default=1500)
    if installed_mtus and not fleet.network.mtu:
        return min(installed_mtus)
    measured = facts.bottleneck.mtu if facts.bottleneck else None
    outer_mtu = fleet.network.mtu or min([*interface_mtus, *([measured] if measured else [])], default=1500)
    return outer_mtu - WIREGUARD_OVERHEAD


def is_userspace_tunnel(host: HostFacts) -> bool:
    """Whether wireguard-go runs a host's tunnel, or would. It is many times slower than the kernel."""
    return not host.tunnel.tools.kernel


def is_tunnel_up(host: HostFacts) -> bool:
    """Return whether a host's WireGuard unit is active, and the interface exists and has a route.

    Checking for a route detects an interface that was set down or has lost its address.
    """
    routed = any(route.interface == INTERFACE for route in host.interfaces.routes)
    return host.tunnel.active and host.tunnel.running is not None and routed
