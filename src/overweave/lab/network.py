"""The lab's network: one bridge, and a network namespace with a cable for each host.

Some hosts have a router in between, which has its own namespace.
"""

from __future__ import annotations

import json
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from overweave.core.errors import LabUnavailable

from .shell import must, run
from .spec import Spec

DEFAULT_SUBNETS = tuple(IPv4Network(f"10.96.{third}.0/24") for third in range(256))
MTU = 1500
"""The initial MTU of every host's eth0, in bytes."""

# Like most routers, it silently drops what nobody behind it has asked for. If it accepted such a packet, the
# kernel would remember it, and change the host's port when the host sends to the same peer.
ROUTER = """\
set -e
echo 1 > /proc/sys/net/ipv4/ip_forward
iptables -w -P INPUT DROP
iptables -w -A INPUT -p icmp -j ACCEPT
iptables -w -P FORWARD DROP
iptables -w -A FORWARD -i lan -j ACCEPT
iptables -w -A FORWARD -m conntrack --ctstate ESTABLISHED,RELATED,DNAT -j ACCEPT
iptables -w -t nat -A POSTROUTING -o wan -j MASQUERADE
"""


def used_subnets() -> list[IPv4Network]:
    """Every IPv4 range that this machine has a route to, except the default route."""
    routes = json.loads(must("ip", "-json", "-4", "route", "show", "table", "all") or "[]")
    targets = (route["dst"] for route in routes)
    return [IPv4Network(to, strict=False) for to in targets if to[0].isdigit() and to != "0.0.0.0/0"]


def free_subnet(wanted: IPv4Network | None, promised: list[IPv4Network]) -> IPv4Network:
    """``wanted`` if it is free, or the first free default subnet if ``wanted`` is None.

    ``promised`` are the subnets of other labs. Raises `LabUnavailable` if none is free.
    """
    used = [*used_subnets(), *promised]
    for subnet in DEFAULT_SUBNETS if wanted is None else (wanted,):
        clash = next((other for other in used if other.overlaps(subnet)), None)
        if clash is None:
            return subnet
    raise LabUnavailable(
        f"{wanted or '10.96.0.0/16'} is in use: this machine or a lab has {clash}",
        hint="choose another one with --subnet",
    )


def make_bridge(spec: Spec) -> None:
    """Create the bridge unless it exists. This machine gets the subnet's first address on it."""
    if not _exists(spec.bridge):
        # Without its own MAC address the bridge takes that of its lowest port. That changes whenever a host
        # comes or goes, and would make every neighbour table wrong.
        address = ("address", _mac(spec.gateway))
        must("ip", "link", "add", spec.bridge, *address, "mtu", str(MTU), "type", "bridge")
    must("ip", "link", "set", spec.bridge, "type", "bridge", "stp_state", "0", "mcast_snooping", "0")
    must("ip", "address", "replace", f"{spec.gateway}/{spec.network.prefixlen}", "dev", spec.bridge)
    must("ip", "link", "set", spec.bridge, "up")
    if not run("iptables", "-w", "-C", *_forward(spec)).ok:
        must("iptables", "-w", "-I", *_forward(spec))


def remove_bridge(spec: Spec) -> None:
    while run("iptables", "-w", "-D", *_forward(spec)).ok:
        pass
    if _exists(spec.bridge):
        must("ip", "link", "delete", spec.bridge)


def plug_in(spec: Spec, number: int) -> None:
    """Create a host's namespace with a configured eth0, which answers ARP even before the host boots."""
    unplug(spec, number)
    namespace, veth = spec.namespace(number), spec.veth(number)
    must("ip", "netns", "add", namespace)
    outer, interface = (spec.router(number), "wan") if number in spec.behind_nat else (namespace, "eth0")
    if outer != namespace:
        must("ip", "netns", "add", outer)
    must(
        *("ip", "link", "add", veth, "mtu", str(MTU), "type", "veth"),
        # Like a real NIC, it keeps its address over a power cycle: neighbours remember it for half a minute.
        *("peer", "name", interface, "address", _mac(spec.address(number)), "mtu", str(MTU), "netns", outer),
    )
    _configure(outer, interface, f"{spec.address(number)}/{spec.network.prefixlen}")
    if outer != namespace:
        _connect_home(spec, number)
    attach(spec, veth)


def forward_port(spec: Spec, number: int, protocol: str, port: int) -> None:
    """Let the router in front of a host forward a port to it, until the host is powered off."""
    forward = ("PREROUTING", "-i", "wan", "-p", protocol, "--dport", str(port))
    to_host = ("-j", "DNAT", "--to-destination", str(spec.own_address(number)))
    _in_namespace(spec.router(number), "iptables", "-w", "-t", "nat", "-A", *forward, *to_host)


def _connect_home(spec: Spec, number: int) -> None:
    """Connect a host with its router, which lets only ssh in."""
    router, namespace, home = spec.router(number), spec.namespace(number), spec.home
    must(
        *("ip", "-netns", router, "link", "add", "lan", "mtu", str(MTU), "type", "veth"),
        *("peer", "name", "eth0", "address", _mac(home[2]), "mtu", str(MTU), "netns", namespace),
    )
    _configure(router, "lan", f"{home[1]}/{home.prefixlen}")
    _configure(namespace, "eth0", f"{home[2]}/{home.prefixlen}")
    must("ip", "-netns", namespace, "route", "add", "default", "via", str(home[1]))
    _in_namespace(router, "sh", "-c", ROUTER)
    forward_port(spec, number, "tcp", 22)


def _configure(namespace: str, interface: str, address: str) -> None:
    commands = f"address add {address} broadcast + dev {interface}\nlink set lo up\nlink set {interface} up\n"
    must("ip", "-netns", namespace, "-batch", "-", stdin=commands.encode())


def _in_namespace(namespace: str, *words: str) -> None:
    must("nsenter", f"--net=/run/netns/{namespace}", *words)


def unplug(spec: Spec, number: int) -> None:
    """Remove a host's cable, its namespace and that of its router, if they exist.

    The cable goes first, because a deleted namespace releases its devices only after a while.
    """
    if _exists(spec.veth(number)):
        must("ip", "link", "delete", spec.veth(number))
    for namespace in (spec.namespace(number), spec.router(number)):
        if Path("/run/netns", namespace).exists():
            must("ip", "netns", "delete", namespace)


def attach(spec: Spec, interface: str) -> None:
    """Make an interface of this machine a port of the lab's bridge."""
    must("ip", "link", "set", interface, "master", spec.bridge, "up")


def foreign_names(spec: Spec) -> list[str]:
    """Interfaces and namespaces on this machine with names that a new lab needs."""
    links = [spec.bridge, *(spec.veth(number) for number in spec.numbers)]
    namespaces = [
        *(spec.namespace(number) for number in spec.numbers),
        *(spec.router(number) for number in spec.behind_nat),
    ]
    return [
        *(f"interface {name}" for name in links if _exists(name)),
        *(f"namespace {name}" for name in namespaces if Path("/run/netns", name).exists()),
    ]


def _exists(interface: str) -> bool:
    return Path("/sys/class/net", interface).exists()


def _mac(address: IPv4Address) -> str:
    return "02:60:" + ":".join(f"{byte:02x}" for byte in address.packed)


def _forward(spec: Spec) -> tuple[str, ...]:
    """Accepts frames between hosts: with br_netfilter they pass this machine's FORWARD rules, which may drop
    them."""
    comment = ("-m", "comment", "--comment", f"overweave-lab-{spec.name}")
    return ("FORWARD", "-i", spec.bridge, "-o", spec.bridge, *comment, "-j", "ACCEPT")
